package redislock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/lazystore"
)

// The fields that the client adds to a serverInfo.
const (
	infoErrorField   = "INFO error"    // why the command was rejected
	waitErrorField   = "WAIT error"    // the same
	localAddrField   = "local address" // at which the server sees this client's connection arrive
	lateFlushesField = "late flushes"  // set if the server was seen to reply before it flushed a write
)

// serverInfo contains the fields of INFO and, if CONFIG GET is permitted, the settings for fsync. If INFO is not
// permitted, it contains infoErrorField and the few fields that can be derived from HELLO.
type serverInfo map[string]string

// examine reads the server's settings, and brings the store's Info up to date.
func (s *store) examine(ctx context.Context) (serverInfo, error) {
	info, err := s.readServerInfo(ctx)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limits.server = info
	s.limits.outdated = false
	s.limits.runCheck = new(lazystore.Value[struct{}])
	s.limits.direct = s.options.loopback && isSameEndpoint(s.options.address, info[localAddrField])
	s.limits.waitError = info[waitErrorField]
	s.limits.recordError = "" // the next script reports it again
	s.limits.replicated = s.limits.replicated || s.sentinels != nil || parseInt(info["connected_slaves"]) > 0
	s.updateInfo()
	return info, nil
}

// examineWithScript is like examine, and adds what only a script can find out, on the shard of the named lock.
func (s *store) examineWithScript(ctx context.Context, name string) error {
	return s.gateFor(name).Do(ctx, func(ctx context.Context) error {
		_, err := s.examine(ctx)
		status := s.runScript(ctx, s.client, statusScript, statusScript.keyCommand(listScript.command(name)[firstKey]))
		return cmp.Or(firstError(status...), err) // only a command with a key can tell a full Cluster from an outage
	})
}

// Recheck implements recheck.Store.
func (s *store) Recheck(ctx context.Context) error { return s.examineWithScript(ctx, "check") }

// slowNodePatience is how long the other primaries of a Cluster have to describe themselves once the first has done so.
const slowNodePatience = 500 * time.Millisecond

// readServerInfo describes the server. In a Cluster, it describes the least safe of the primaries that respond.
func (s *store) readServerInfo(ctx context.Context) (serverInfo, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	nodes, err := s.nodes(ctx)
	if err != nil {
		return nil, err
	}
	type result struct {
		info serverInfo
		err  error
	}
	results := make(chan result, len(nodes))
	for _, node := range nodes {
		go func() {
			info, err := s.describe(ctx, node)
			results <- result{info, err}
		}()
	}
	err = fmt.Errorf("%w: the cluster has no primary", driver.ErrUnavailable)
	var worst serverInfo
	for range nodes {
		switch r := <-results; {
		case r.err != nil && driver.IsOutage(err): // a node that is down must not hide that another refuses this client
			err = r.err
		case r.err != nil, s.cluster && r.info["role"] == "slave":
		case worst == nil:
			worst = r.info
			time.AfterFunc(slowNodePatience, cancel)
		case !worst.evicts() && (r.info.evicts() || r.info.lossOfResults() != ""):
			worst = r.info
		}
	}
	if worst == nil {
		return nil, err
	}
	return worst, nil
}

// describe reads the serverInfo of one server.
func (s *store) describe(ctx context.Context, node Client) (serverInfo, error) {
	ctx, cancel := netcall.WithRequestTimeout(ctx)
	defer cancel()
	replies := s.sendCommands(ctx, node, 0, []string{"INFO"}, []string{"HELLO"},
		[]string{"CONFIG", "GET", "*appendfsync*"}, []string{"WAIT", "0", "1"}, []string{"CLIENT", "INFO"})

	var info serverInfo
	switch err := firstError(replies[0]); {
	case err == nil:
		info = parseInfo(replies[0])
	case driver.IsOutage(err), firstError(replies[1]) != nil:
		return nil, fmt.Errorf("INFO: %w", err)
	default:
		info = parseHello(replies[1])
		info[infoErrorField] = err.Error()
	}
	maps.Copy(info, toMap(replies[2]))
	info[waitErrorField] = waitRejection(replies[3])
	if match := localAddrPattern.FindStringSubmatch(fmt.Sprint(replies[4])); match != nil {
		info[localAddrField] = match[1]
	}
	if info["aof_enabled"] == "1" && info["appendfsync"] == "" && !callinfo.InspectOnly(ctx) && s.flushesLate(ctx, node) {
		info[lateFlushesField] = "1"
	}
	return info, nil
}

// localAddrPattern finds the server's end of the connection in the reply to CLIENT INFO.
var localAddrPattern = regexp.MustCompile(` laddr=(.*?) fd=`)

func parseInfo(reply any) serverInfo {
	info := serverInfo{}
	for line := range strings.Lines(fmt.Sprint(reply)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		info[name] = value
	}
	return info
}

// parseHello translates the reply to HELLO, which every user may run, into fields of INFO.
func parseHello(reply any) serverInfo {
	hello := toMap(reply)
	info := serverInfo{"redis_version": hello["version"], "redis_mode": hello["mode"], "role": hello["role"]}
	if hello["mode"] == "cluster" {
		info["cluster_enabled"] = "1"
	}
	if hello["role"] == "replica" {
		info["role"] = "slave"
	}
	return info
}

// toMap returns the fields of a map reply, which RESP2 sends as an array. An error has none.
func toMap(reply any) map[string]string {
	fields := map[string]string{}
	switch resp3 := reply.(type) {
	case map[string]any: // from rueidis
		for name, value := range resp3 {
			fields[name] = fmt.Sprint(value)
		}
	case map[any]any: // from go-redis
		for name, value := range resp3 {
			fields[fmt.Sprint(name)] = fmt.Sprint(value)
		}
	}
	resp2 := toStrings(reply)
	for i := 0; i+1 < len(resp2); i += 2 {
		fields[resp2[i]] = resp2[i+1]
	}
	return fields
}

// isOlderThan reports whether the server's version precedes the given one.
func (info serverInfo) isOlderThan(major, minor int) bool {
	var actualMajor, actualMinor int
	_, _ = fmt.Sscanf(info["redis_version"], "%d.%d", &actualMajor, &actualMinor)
	return actualMajor < major || actualMajor == major && actualMinor < minor
}

// errImitation is for a server that reports no version, or whose Lua lacks cmsgpack. Test doubles are like that.
var errImitation = fmt.Errorf("%w: the server lacks parts of Redis that locks need, as miniredis does; "+
	"in a Go test, use memlock.New instead, and otherwise Redis 6.2 or later, or Valkey", driver.ErrUnsupported)

// check returns an error if the server cannot store locks.
func (info serverInfo) check(cluster bool) error {
	switch {
	case info["redis_mode"] == "sentinel" || info["server_mode"] == "sentinel":
		return errors.New("the server is a sentinel; use redis+sentinel://HOST/MASTER")
	case info["kvrocks_version"] != "":
		// Whichever Redis version it reports: its first notification makes rueidis panic on a goroutine of its own.
		return fmt.Errorf("%w: Kvrocks %s sends Pub/Sub messages differently from Redis; use Redis or Valkey",
			driver.ErrUnsupported, info["kvrocks_version"])
	case info["redis_version"] == "":
		return errImitation
	case info.isOlderThan(6, 2):
		return fmt.Errorf("%w: Redis %s is too old; use 6.2 or later", driver.ErrUnsupported, info["redis_version"])
	case !cluster && info["cluster_enabled"] == "1":
		return errors.New("the server is a Cluster node; use redis+cluster://")
	case info["role"] == "active-replica":
		return fmt.Errorf("%w: with active replication, several servers could grant the same lock; use a single primary",
			driver.ErrUnsupported)
	case info["role"] == "slave":
		primary := "its primary"
		if info["master_host"] != "" {
			primary += ", " + net.JoinHostPort(info["master_host"], info["master_port"])
		}
		return fmt.Errorf("%w: the server is a replica; unless a failover is in progress, use %s",
			driver.ErrUnavailable, primary)
	}
	return nil
}

// evicts reports whether the server deletes keys when it is full. Locks have a TTL, so no policy spares them. Some
// services have a limit, but report only their policy.
func (info serverInfo) evicts() bool {
	return info["maxmemory"] != "0" && info["maxmemory_policy"] != "" && info["maxmemory_policy"] != "noeviction"
}
