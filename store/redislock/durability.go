package redislock

import (
	"context"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
)

// isDurable reports whether the server is known to flush every write to its own disk before it replies.
func (info serverInfo) isDurable() bool {
	return info["aof_enabled"] == "1" && info["appendfsync"] == "always" && info["no-appendfsync-on-rewrite"] == "no"
}

func (info serverInfo) isElastiCache() bool {
	return strings.HasPrefix(info["os"], "Amazon ElastiCache")
}

// durabilityRemedy returns, as an imperative clause, how to keep a crash from losing acknowledged writes. It returns ""
// unless a crash is known to lose them.
func (info serverInfo) durabilityRemedy() string {
	switch {
	case info == nil, info[infoErrorField] != "":
		return ""
	case strings.HasPrefix(info["os"], "Amazon MemoryDB"): // its transaction log takes the place of the file
		return ""
	case info.isElastiCache():
		return "make sure that the ElastiCache cluster has a replica and synchronous durability"
	case info["aof_enabled"] != "1":
		return "start Redis with --appendonly yes --appendfsync always (if it has locks or other data, first set both " +
			"with CONFIG SET and wait for the rewrite to finish, or it restarts empty)"
	case info["appendfsync"] != "" && !info.isDurable(), info[lateFlushesField] != "":
		return "set appendfsync always and no-appendfsync-on-rewrite no"
	}
	return ""
}

// lossOfResults returns why a crash may lose results, with the remedy, and otherwise "".
func (info serverInfo) lossOfResults() string {
	remedy := info.durabilityRemedy()
	if remedy == "" {
		return ""
	}
	if info.isElastiCache() {
		remedy += ". Holdfast cannot see the durability, so you need accept=lost-results even then"
	}
	return "A crash of the server or its host can lose the stored results of once and of jobs, so that " +
		"completed work runs again. To prevent that, " + remedy + "."
}

// eviction returns the harm of the server's eviction policy, with the remedy, or "" if the server evicts nothing.
func (info serverInfo) eviction() string {
	if !info.evicts() {
		return ""
	}
	return "With maxmemory-policy " + info["maxmemory_policy"] + ", the server evicts locks and idempotency results " +
		"when it runs out of memory, which can give two holders and repeat completed work. " +
		"Set maxmemory-policy noeviction."
}

// runRefusal returns why no new run may begin on the server, or nil.
func (info serverInfo) runRefusal() error {
	if reason := info.eviction(); reason != "" {
		return driver.LostLocks.Refusal(reason)
	}
	if reason := info.lossOfResults(); reason != "" {
		return driver.LostResults.Refusal(reason)
	}
	return nil
}

// volatility returns the value of [driver.Info.Volatile].
func (info serverInfo) volatility() string {
	if info.isElastiCache() && parseInt(info["connected_slaves"]) > 0 {
		return "" // the service promotes a replica instead of restarting the primary
	}
	if remedy := info.durabilityRemedy(); remedy != "" {
		return remedy + ", and then restart any program that uses a Holdfast library"
	}
	return ""
}

// probeWriteLua writes a key that expires at once, under the first hash tag that the server has. It returns 1
// if it did.
const probeWriteLua = `
for tag = 0, 255 do
  if redis.pcall('SET', string.format('holdfast:{%02x}:probe', tag), '', 'PX', 1).ok then
    return 1
  end
end
return 0`

// flushProbes is how many writes in a row must be on disk at once. With appendfsync everysec, an idle server flushes
// the first write without delay, and also the second if a new second has just begun.
const flushProbes = 3

// flushesLate reports whether a server with an append-only file is seen to reply before a write is on its disk. That
// stands in for CONFIG GET. It needs WAITAOF, which Redis has from 7.2 on, and returns false without it.
func (s *store) flushesLate(ctx context.Context, node Client) bool {
	for range flushProbes {
		// With appendfsync always, the flush precedes the reply to WAITAOF, however slow the disk is.
		replies := s.sendCommands(ctx, node, 0, []string{"EVAL", probeWriteLua, "0"}, []string{"WAITAOF", "1", "0", "1"})
		if replies[0] != int64(1) || firstError(replies[1]) != nil {
			return false
		}
		if counts := toStrings(replies[1]); len(counts) > 0 && counts[0] == "0" { // of this server, then of replicas
			return true
		}
	}
	return false
}
