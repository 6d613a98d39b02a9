//go:build integration

package redislock_test

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// cutOff freezes servers, which looks like a partition to the others.
func cutOff(servers ...*redistest.Server) (heal func()) {
	var resumes []func()
	for _, s := range servers {
		resumes = append(resumes, s.Pause())
	}
	return func() {
		for _, resume := range resumes {
			resume()
		}
	}
}

// wantNoPromises checks that s confirms nothing for longer than a hung replica is otherwise required.
func wantNoPromises(t *testing.T, s driver.Store, h *driver.Hold) {
	t.Helper()
	for start := time.Now(); time.Since(start) < 11*time.Second; {
		_, acquireErr := s.Acquire(briefly(t), &h.Request)
		renewErr := s.Renew(briefly(t), []*driver.Hold{h})[0]
		if acquireErr == nil || renewErr == nil {
			t.Fatalf("after %v, Acquire = %v and Renew = %v", time.Since(start), acquireErr, renewErr)
		}
	}
	_, err := storetest.Attempt(t, s, &h.Request)
	wantError(t, "Acquire", err, driver.ErrPaused)
	if _, err := resultsOf(t.Context(), s).CompareAndSwap(briefly(t), "key", "", "value", time.Hour); err == nil {
		t.Error("a result was confirmed")
	}
}

// startPatientSentinels returns a group that does not fail over, and a client that holds a lock on it.
func startPatientSentinels(t *testing.T) (*redistest.SentinelGroup, driver.Store, *driver.Hold) {
	g := started[*redistest.SentinelGroup](t)(redistest.StartSentinelGroup(nil))
	for _, sentinel := range g.Sentinels {
		mustDo(t, sentinel, "SENTINEL", "SET", redistest.MasterName, "down-after-milliseconds", "600000")
	}
	s := mustOpen(t, g.URL())
	return g, s, mustAcquire(t, s, "holder")
}

func TestSentinelPrimaryNeedsReplicasOrMajority(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	var group idleGroup
	defer group.wait()
	for name, cutReplicas := range map[string]int{"Alone": 2, "WithOneReplica": 1} {
		group.run(t, name, func(t *testing.T) {
			g, s, h := startPatientSentinels(t)
			heal := cutOff(slices.Concat(g.Servers[1:1+cutReplicas], g.Sentinels[1:])...)
			wantNoPromises(t, s, h)
			_, err := storetest.Attempt(t, mustOpen(t, g.URL()), &h.Request)
			wantError(t, "Acquire by a new client", err, driver.ErrPaused)
			heal()
			must(t, storetest.RetryRenew(t, s, h))
		})
	}
	group.run(t, "ReplicasLeftEarlier", func(t *testing.T) {
		g, s, h := startPatientSentinels(t)
		cutOff(g.Servers[1], g.Servers[2], g.Sentinels[0])
		must(t, storetest.RetryRenew(t, s, h))
		cutOff(g.Sentinels[1])
		storetest.WaitFor(t, "a refusal", func() bool { return s.Renew(briefly(t), []*driver.Hold{h})[0] != nil })
		wantNoPromises(t, s, h)
	})
	group.run(t, "OnlySentinelsAreDown", func(t *testing.T) {
		g, s, h := startPatientSentinels(t)
		cutOff(g.Sentinels...)
		for start := time.Now(); time.Since(start) < 5*time.Second; {
			must(t, storetest.RetryRenew(t, s, h))
		}
	})
}

func TestClusterPrimaryNeedsReplicaOrMajority(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := started[*redistest.Cluster](t)(redistest.StartCluster(true, documentedUser...))
	s := mustOpen(t, asDocumentedUser(c.URL()))
	h := mustAcquire(t, s, "holder")
	i, _ := shardOf(t, c)
	for _, node := range slices.Concat(c.Primaries, c.Replicas) { // otherwise the primary would stop by itself
		mustDo(t, node, "CONFIG", "SET", "cluster-node-timeout", "600000")
	}
	others := slices.Concat(c.Primaries[:i], c.Primaries[i+1:])
	heal := cutOff(others...)
	cutOff(c.Replicas...)
	wantNoPromises(t, s, h)
	heal()
	must(t, storetest.RetryRenew(t, s, h))
}
