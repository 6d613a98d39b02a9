//go:build integration

package redislock_test

import (
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// The crowds keep retrying, which takes much CPU time under the race detector. This test therefore runs alone, with
// one refusal at a time. A client that gets no CPU time cannot tell its server from one that is down.
func TestRefusalInCrowdIsNoOutage(t *testing.T) {
	for name, test := range map[string]struct {
		command string
		want    error
	}{
		"MissingReplica":    {"CONFIG SET min-replicas-to-write 1", driver.ErrRefused},
		"Full":              {"CONFIG SET maxmemory 1", driver.ErrRefused},
		"RevokedPermission": {"ACL SETUSER default -@scripting", driver.ErrDenied},
		"Flushed":           {"FLUSHDB", driver.ErrPaused},
	} {
		t.Run(name, func(t *testing.T) {
			server := startServer(t)
			stores := map[string]driver.Store{"own rueidis": onOwnClient(t, server.URL())}
			for client, prefix := range clientPrefixes {
				stores[client] = mustOpen(t, prefix+server.URL())
			}
			for _, s := range stores {
				must(t, storetest.RetryRelease(t, s, mustAcquire(t, s, "a")))
			}
			mustDo(t, server, strings.Fields(test.command)...)
			var group idleGroup
			defer group.wait()
			for client, s := range stores {
				group.run(t, client, func(t *testing.T) { storetest.WantRefusedCrowd(t, s, test.want) })
			}
		})
	}
}

// A former primary that is cut off from its replica answers NOREPLICAS for as long as it runs.
func TestClientLeavesPrimaryWithoutReplicas(t *testing.T) {
	t.Parallel()
	old, promoted := startServer(t), startServer(t)
	relay := storetest.NewRelay(t, old.Addr())
	s := mustOpen(t, "redis://"+relay.Addr()+"?grace=0")
	mustDo(t, old, "CONFIG", "SET", "min-replicas-to-write", "1")
	relay.SetTarget(promoted.Addr())
	storetest.RetryAcquire(t, s, request("a"))
	if mustDo(t, promoted, "KEYS", "*:lock:job") == "" {
		t.Error("the new primary does not have the lock")
	}
}
