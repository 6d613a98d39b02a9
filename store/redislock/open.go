package redislock

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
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
	c, err := dial(ctx, option)
	if err != nil {
		return nil, err
	}
	s := NewFromAdapter(rueidisClient{c, c.Close}, c.Mode() == rueidis.ClientModeCluster)
	s.ownsClient = true
	info, err := s.readServerInfo(ctx)
	if err == nil {
		err = cmp.Or(info.check(s.cluster), s.checkPermissions(ctx))
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	replicated := parseInt(info["connected_slaves"]) > 0
	if s.info.Warnings = info.warnings(replicated); replicated {
		s.info.Class = driver.ClassD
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

