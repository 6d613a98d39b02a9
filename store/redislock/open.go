package redislock

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
	"github.com/holdfast-go/holdfast/store/quorum"
)

// Open makes a client of the locks in the Redis at a URL. o may be nil. See [OpenStore].
func Open(ctx context.Context, url string, o *holdfast.Options) (*holdfast.Client, error) {
	store, err := OpenStore(ctx, url)
	if err != nil {
		return nil, err
	}
	return holdfast.New(store, o)
}

// OpenStore makes a store from a URL, and fails if the server does not answer or cannot keep locks:
//
//	redis://[USER:PASSWORD@]HOST[:6379][/DATABASE]
//	redis+unix:///PATH/OF/SOCKET
//	redis+sentinel://SENTINEL[:26379],…/MASTER
//	redis+cluster://HOST[:6379],…
//	redlock://HOST[:6379],HOST[:6379],HOST[:6379],…
//
// The last is a majority of independent servers: see package quorum.
//
// With rediss in place of redis it uses TLS. Parameters are db (a database, also for Sentinel and sockets),
// password_file, password_env, ca, cert and key.
func OpenStore(ctx context.Context, url string) (driver.Store, error) {
	if scheme, rest, _ := strings.Cut(url, "://"); scheme == "redlock" || scheme == "redlocks" {
		return openQuorum(ctx, "redis"+scheme[len("redlock"):]+"://", rest)
	}
	option, err := parse(url)
	if err != nil {
		return nil, err
	}
	type result struct {
		rueidis.Client
		error
	}
	dialed := make(chan result, 1)
	go func() {
		c, err := rueidis.NewClient(option)
		dialed <- result{c, err}
	}()
	var r result
	select {
	case r = <-dialed:
	case <-ctx.Done():
		go func() { // until the client has given up by itself
			if late := <-dialed; late.Client != nil {
				late.Close()
			}
		}()
		return nil, fmt.Errorf("%w: %w", driver.ErrUnavailable, ctx.Err())
	}
	if r.error != nil {
		if r.Client != nil {
			r.Close()
		}
		if rueidis.IsRedisNil(r.error) {
			return nil, errors.New("the sentinels know no such master")
		}
		return nil, failure(answer(r.error))
	}
	s := New(r.Client)
	s.client = client{Client: r.Client, own: true}
	if err := s.check(ctx); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// openQuorum opens each of several servers by a URL of its own, which has all but the other hosts.
func openQuorum(ctx context.Context, scheme, rest string) (driver.Store, error) {
	end := strings.IndexAny(rest+"/", "/?#")
	start := strings.LastIndex(rest[:end], "@") + 1
	var open []func(context.Context) (driver.Store, error)
	for host := range strings.SplitSeq(rest[start:end], ",") {
		one := scheme + rest[:start] + host + rest[end:]
		if _, err := parse(one); err != nil {
			return nil, err
		}
		open = append(open, func(ctx context.Context) (driver.Store, error) { return OpenStore(ctx, one) })
	}
	return quorum.Open(ctx, open...)
}

func parse(url string) (o rueidis.ClientOption, err error) {
	port := "6379"
	if strings.Contains(url, "+sentinel://") {
		port = "26379"
	}
	u := dsn.Parse(url, port, "redis", "redis+unix", "redis+sentinel", "redis+cluster")
	login, db, path := u.Login(), u.Text("db"), strings.TrimPrefix(u.Path, "/")
	o = rueidis.ClientOption{
		InitAddress: u.Hosts, ClientName: "holdfast",
		AlwaysPipelining: true, PipelineMultiplex: -1, // a release never overtakes its acquire
		MaxFlushDelay: 20 * time.Microsecond, // goroutines that ask together share a write to the socket
		DisableCache:  true, DisableRetry: true, ConnWriteTimeout: 5 * time.Second,
		ReadBufferEachConn: 1 << 16, WriteBufferEachConn: 1 << 16,
	}
	if u.Scheme != "redis+unix" {
		o.TLSConfig = u.TLS()
	}
	switch u.Scheme {
	case "redis":
		o.ForceSingleClient = true
		if db == "" {
			db = path
		} else if path != "" {
			u.Problem("more than one database")
		}
		if len(u.Hosts) > 1 {
			u.Problem("several hosts need redis+sentinel:// or redis+cluster://")
		}
	case "redis+unix":
		o.ForceSingleClient, o.InitAddress = true, []string{u.Path}
		o.DialCtxFn = func(ctx context.Context, path string, d *net.Dialer, _ *tls.Config) (net.Conn, error) {
			return d.DialContext(ctx, "unix", path)
		}
	case "redis+sentinel":
		o.Sentinel = rueidis.SentinelOption{MasterSet: path, TLSConfig: o.TLSConfig, TopologyRefreshInterval: 5 * time.Second}
		if path == "" {
			u.Problem("the name of the master is missing: redis+sentinel://HOST/MASTER")
		}
	case "redis+cluster":
		if path != "" {
			u.Problem("a Cluster has no path")
		}
	}
	if o.SelectDB, err = strconv.Atoi(cmp.Or(db, "0")); err != nil {
		u.Problem("the database must be a number")
	}
	o.AuthCredentialsFn = func(c rueidis.AuthCredentialsContext) (a rueidis.AuthCredentials, err error) {
		a.Username, a.Password, err = login()
		if _, port, _ := net.SplitHostPort(c.Address.String()); o.Sentinel.MasterSet != "" && isSentinel(u.Hosts, port) {
			a.Username = "" // it has users of its own
		}
		return a, err
	}
	return o, u.Err()
}

// isSentinel tells whether a port is that of a sentinel: the others, which they name, have the same as a rule.
func isSentinel(sentinels []string, port string) bool {
	return slices.ContainsFunc(sentinels, func(addr string) bool { return strings.HasSuffix(addr, ":"+port) })
}

var infoLine = regexp.MustCompile(`(?m)^(\w+):(.*?)\r?$`)

// check looks whether the server can keep locks, and what is unsafe about it.
func (s *Store) check(ctx context.Context) error {
	node := s.client
	nodes, err := s.client.Nodes(ctx)
	if err != nil {
		return failure(err)
	}
	if nodes != nil {
		node = nodes[0]
	}
	reply := s.do(ctx, node, 0, []string{"INFO"})[0]
	if err, ok := reply.(error); ok {
		return fmt.Errorf("INFO: %w", err)
	}
	info := map[string]string{}
	for _, m := range infoLine.FindAllStringSubmatch(fmt.Sprint(reply), -1) {
		info[m[1]] = m[2]
	}
	var major, minor int
	_, _ = fmt.Sscanf(info["redis_version"], "%d.%d", &major, &minor)
	switch {
	case info["redis_mode"] == "sentinel":
		return errors.New("this is a sentinel: use redis+sentinel://HOST/MASTER")
	case major < 6 || major == 6 && minor < 2:
		return fmt.Errorf("%w: Redis %s is too old, 6.2 is needed", driver.ErrUnsupported, info["redis_version"])
	case nodes == nil && info["cluster_enabled"] == "1":
		return errors.New("this is a node of a Cluster: use redis+cluster://")
	case nodes == nil && info["role"] == "slave":
		return fmt.Errorf("this is a replica: use its master, %s:%s", info["master_host"], info["master_port"])
	}
	s.warn(info)
	return s.rehearse(ctx)
}

func (s *Store) warn(info map[string]string) {
	add := func(text string) { s.info.Warnings = append(s.info.Warnings, text) }
	if info["maxmemory"] != "0" && info["maxmemory_policy"] != "noeviction" {
		add("When its memory is full the server drops locks: set maxmemory-policy noeviction.")
	}
	if info["aof_enabled"] != "1" {
		add("A restart of the server forgets locks: set appendonly yes.")
	}
	if info["connected_slaves"] != "0" {
		s.info.Class = driver.ClassD
		add("A failover may forget the newest locks, since replicas are written later.")
	}
}

// rehearse does everything once that a lock may need, so that a missing right shows now.
func (s *Store) rehearse(ctx context.Context) error {
	name := "check/" + rand.Text()
	calls := [][]string{
		s.acquire.call(name, "a", "1", "1000", "-", ""),
		s.acquire.call(name, "b", "1", "1000", s.channel, ""),
		s.renew.call(name, "a", "1000"),
		s.lists.call(name),
		s.release.call(name, "a"),
		s.release.call(name, "b"),
	}
	for i, sc := range []*script{s.acquire, s.acquire, s.renew, s.lists, s.release, s.release} {
		calls[i][0], calls[i][1] = "EVAL", sc.source
	}
	for _, reply := range s.do(ctx, s.client, keyCount, calls...) {
		if err, ok := reply.(error); ok {
			return fmt.Errorf("a lock was tried: %w", err)
		}
	}
	ctx, ready := context.WithCancel(ctx)
	defer ready()
	err := s.client.Subscribe(ctx, s.channel, ready, func(string) {})
	if err != nil && !errors.Is(failure(err), driver.ErrUnavailable) {
		return fmt.Errorf("SUBSCRIBE %s: %w", s.channel, err)
	}
	return nil
}
