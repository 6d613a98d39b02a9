package redislock

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// maxReplicaLag is the largest min-replicas-max-lag, in seconds, that does not cause a warning.
const maxReplicaLag = 5

// serverInfo contains the fields of INFO and, if CONFIG GET is permitted, a few configuration settings.
type serverInfo map[string]string

// readServerInfo describes the server. In a Cluster, it describes the first primary that responds.
func (s *Store) readServerInfo(ctx context.Context) (serverInfo, error) {
	nodes, err := s.nodes(ctx)
	if err != nil {
		return nil, err
	}
	results := make(chan []any, len(nodes))
	for _, node := range nodes {
		go func() {
			ctx, cancel := driver.WithRequestTimeout(ctx)
			defer cancel()
			results <- s.do(ctx, node, 0, []string{"INFO"},
				[]string{"CONFIG", "GET", "appendfsync"}, []string{"CONFIG", "GET", "min-replicas-max-lag"})
		}()
	}
	err = fmt.Errorf("%w: the cluster has no primary", driver.ErrUnavailable)
	for range nodes {
		replies := <-results
		if infoErr, ok := replies[0].(error); ok {
			err = fmt.Errorf("INFO: %w", infoErr)
		} else if info := parseServerInfo(replies[0], replies[1:]); !s.cluster || info["role"] == "master" {
			return info, nil
		}
	}
	return nil, err
}

func parseServerInfo(infoReply any, configReplies []any) serverInfo {
	info := serverInfo{}
	for line := range strings.Lines(fmt.Sprint(infoReply)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		info[name] = value
	}
	for _, reply := range configReplies {
		if settings, ok := reply.(map[string]any); ok { // RESP3
			for name, value := range settings {
				info[name] = fmt.Sprint(value)
			}
		} else if pair := toStrings(reply); len(pair) == 2 {
			info[pair[0]] = pair[1]
		}
	}
	return info
}

// check returns an error if the server cannot store locks.
func (info serverInfo) check(cluster bool) error {
	var major, minor int
	_, _ = fmt.Sscanf(info["redis_version"], "%d.%d", &major, &minor)
	switch {
	case info["redis_mode"] == "sentinel" || info["server_mode"] == "sentinel":
		return errors.New("the server is a sentinel; use redis+sentinel://HOST/MASTER")
	case major < 6 || major == 6 && minor < 2:
		return fmt.Errorf("%w: Redis %s is too old; use 6.2 or later", driver.ErrUnsupported, info["redis_version"])
	case !cluster && info["cluster_enabled"] == "1":
		return errors.New("the server is a Cluster node; use redis+cluster://")
	case info["role"] == "active-replica":
		return fmt.Errorf("%w: with active replication, several servers could grant the same lock; use a single primary",
			driver.ErrUnsupported)
	case info["role"] == "slave":
		return fmt.Errorf("%w: the server is a replica; unless a failover is in progress, use its primary, %s",
			driver.ErrUnavailable, net.JoinHostPort(info["master_host"], info["master_port"]))
	}
	return nil
}

// warnings returns a message for each setting that weakens mutual exclusion.
func (info serverInfo) warnings(replicated bool) (warnings []string) {
	warn := func(message string) { warnings = append(warnings, message) }
	if parseInt(info["maxmemory"]) > 0 && info["maxmemory_policy"] != "noeviction" {
		warn("The server evicts locks when it runs out of memory. Set maxmemory-policy noeviction.")
	}
	if info["aof_enabled"] != "1" {
		warn("A server restart loses locks. Set appendonly yes.")
	} else if fsync := info["appendfsync"]; fsync != "" && fsync != "always" {
		warn("A crash of the server's host can lose the most recent locks. Set appendfsync always.")
	}
	if !replicated {
		return warnings
	}
	warn("Replication is asynchronous, so a failover can lose the most recent locks. Use fencing tokens.")
	switch lag := parseInt(info["min-replicas-max-lag"]); {
	case info["cluster_enabled"] == "1": // an isolated primary stops after cluster-node-timeout
	case info["min_slaves_good_slaves"] == "": // present only if both settings are nonzero
		warn("A primary that is cut off from its replicas keeps granting locks after one of them is promoted. " +
			"Set min-replicas-to-write 1 and min-replicas-max-lag 2 on every server.")
	case lag > maxReplicaLag:
		warn(fmt.Sprintf("A primary that is cut off from its replicas keeps granting locks for %d seconds. "+
			"Set min-replicas-max-lag 2 on every server.", lag))
	}
	return warnings
}

// checkPermissions exercises every script and the subscription, so that a missing permission is reported by Open
// and not when a lock is first contended. It also fills the server's script cache.
func (s *Store) checkPermissions(ctx context.Context) error {
	ctx, cancel := driver.WithRequestTimeout(ctx)
	defer cancel()
	name := "check/" + rand.Text()
	acquire := func(owner string) []string {
		r := &driver.Request{Name: name, Owner: owner, TTL: driver.RequestTimeout, Wait: true, Limit: driver.ExclusiveLimit}
		return acquireScript.withSource(s.acquireCommand(r))
	}
	for _, reply := range s.do(ctx, s.client, keysPerLock,
		acquire("holder"),
		acquire("waiter"),
		renewScript.withSource(renewScript.command(name, "holder", "0", formatMillis(time.Second))),
		listScript.withSource(listScript.command(name)),
		releaseScript.withSource(releaseScript.command(name, "holder", "0")),
		releaseScript.withSource(releaseScript.command(name, "waiter", "0")),
	) {
		if err, ok := reply.(error); ok {
			return fmt.Errorf("acquire and release a test lock: %w", err)
		}
	}
	err := s.client.Subscribe(ctx, s.subscription.channel, cancel, func(string) {})
	if isRejection(err) {
		return fmt.Errorf("subscribe to %s: %w", s.subscription.channel, classify(err))
	}
	return nil
}
