//go:build integration

package hazelcastlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/hazelcasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// startRecommendedCluster starts a cluster with the settings that docs/stores/hazelcast.md recommends.
func startRecommendedCluster(t *testing.T) hazelcasttest.Cluster {
	t.Helper()
	return startCluster(t, driver.DefaultTTL,
		"-Dhazelcast.heartbeat.interval.seconds=1", "-Dhazelcast.max.no.heartbeat.seconds=5",
		"-Dhazelcast.io.output.thread.count=32")
}

func TestFaultsAndConformance(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startRecommendedCluster(t)
	t.Run("Conformance", func(t *testing.T) {
		drivertest.Run(t, drivertest.Server{
			URL:     c.URL(0),
			TTL:     4 * time.Second, // the suite waits 10 TTLs for an event, such as a renewal at the default TTL
			Reroute: drivertest.ReplaceAddrs(c.URL(0), c[0].Addr(), c[1].Addr(), c[2].Addr()),
			Include: needsLongSession,
			Crowds:  true,
		})
	})
	t.Run("Client", func(t *testing.T) {
		for name, test := range map[string]func(*testing.T, hazelcasttest.Cluster){
			"SessionTTL":         testSessionTTL,
			"FailedRelease":      testFailedRelease,
			"LostGrant":          testLostGrant,
			"LateRequest":        testLateRequest,
			"UnresponsiveMember": testUnresponsiveMember,
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				test(t, c)
			})
		}
	})
}

func testSessionTTL(t *testing.T, c hazelcasttest.Cluster) {
	_, err := OpenStore(t.Context(), c.URL(0), time.Minute)
	storetest.WantError(t, "OpenStore with a longer TTL than the members'", err, driver.ErrInvalid)
	for ttl, want := range map[time.Duration]int{10 * time.Second: 1, driver.DefaultTTL: 0} {
		s, err := OpenStore(t.Context(), c.URL(0), ttl)
		storetest.Must(t, err)
		if got := s.Info().Warnings; len(got) != want {
			t.Errorf("TTL %v: got warnings %q, want %d", ttl, got, want)
		}
		storetest.Must(t, s.Close())
	}
}

// openRelayed opens a store through a relay. The store holds a lock that must survive the test, so the test cannot
// pass by losing the session.
func openRelayed(t *testing.T, c hazelcasttest.Cluster) (driver.Store, *testserver.Relay) {
	t.Helper()
	relay := storetest.NewRelay(t, c[0].Addr())
	s := openStore(t, "hazelcast://"+relay.Addr()+"/locks")
	kept := storetest.Acquire(t, s, storetest.WaitRequest(t, "kept"))
	t.Cleanup(func() {
		var err error
		storetest.WaitFor(t, "a response to the release", func() bool { // Retry gives up once the test has ended
			err = s.Release(context.Background(), kept, 0)
			return !errors.Is(err, driver.ErrUnavailable)
		})
		storetest.Must(t, err)
	})
	return s, relay
}

// A lock whose release failed is freed without a retry.
func testFailedRelease(t *testing.T, c hazelcasttest.Cluster) {
	a, relay := openRelayed(t, c)
	h := storetest.Acquire(t, a, storetest.WaitRequest(t, "job"))
	relay.SetTarget("127.0.0.1:1")
	relay.Disconnect()
	storetest.WantError(t, "Release", a.Release(t.Context(), h, 0), driver.ErrUnavailable)
	relay.SetTarget(c[0].Addr())
	storetest.Acquire(t, openStore(t, c.URL(0)), storetest.WaitRequest(t, "job"))
}

// enqueue leaves r waiting for a lock that is held.
func enqueue(t *testing.T, s driver.Store, r *driver.Request) {
	t.Helper()
	storetest.WantError(t, "Acquire", storetest.Retry(t, func() error {
		_, err := s.Acquire(storetest.ShortContext(t), r)
		return err
	}), driver.ErrHeld)
}

// A waiter gives up while its grant is in flight, and then the connection breaks.
func testLostGrant(t *testing.T, c hazelcasttest.Cluster) {
	a, relay := openRelayed(t, c)
	b := openStore(t, c.URL(0))
	first, r := storetest.Acquire(t, b, storetest.WaitRequest(t, "job")), storetest.WaitRequest(t, "job")
	enqueue(t, a, r)
	relay.SetLatency(2 * time.Second)
	storetest.Must(t, b.Release(t.Context(), first, 0))
	enqueue(t, b, storetest.WaitRequest(t, "kept")) // a round trip, during which the relay holds back the grant
	relay.SetLatency(0)
	_ = a.Release(storetest.ShortContext(t), &driver.Hold{Request: *r}, 0)
	relay.Disconnect()
	_ = storetest.RetryRelease(t, a, &driver.Hold{Request: *r})
	storetest.Acquire(t, b, storetest.WaitRequest(t, "job"))
}

// A lock request takes effect after its release has completed, and the response is lost.
func testLateRequest(t *testing.T, c hazelcasttest.Cluster) {
	a, relay := openRelayed(t, c)
	r := storetest.WaitRequest(t, "job")
	relay.SetLatency(time.Second)
	_, err := a.Acquire(storetest.ShortContext(t), r)
	storetest.WantError(t, "Acquire", err, driver.ErrUnavailable)
	store := a.(*store)
	store.mu.Lock()
	sess := store.session
	late := sess.contenders[r.ID()].lockRequest()
	store.mu.Unlock()
	relay.Disconnect()
	relay.SetLatency(0)
	_ = storetest.RetryRelease(t, a, &driver.Hold{Request: *r})

	// Replay the request, as a member would after a pause.
	response, err := store.invoke(t.Context(), sess, late, driver.RequestTimeout)
	if err != nil || response.long(0) == 0 {
		t.Fatalf("the late request did not obtain the lock: %v", err)
	}
	storetest.Acquire(t, openStore(t, c.URL(0)), storetest.WaitRequest(t, "job"))
}

// renewOnce gives up on a renewal when a client would send its hedge.
func renewOnce(t *testing.T, s driver.Store, h *driver.Hold) error {
	ctx, cancel := netcall.WithTimeout(t.Context(), driver.HedgeDelay(h.TTL))
	defer cancel()
	return s.Renew(ctx, []*driver.Hold{h})[0]
}

// A client skips a member that never responds, and leaves one that stops responding.
func testUnresponsiveMember(t *testing.T, c hazelcasttest.Cluster) {
	silent := storetest.SilentServer(t, "")
	relay := storetest.NewRelay(t, c[0].Addr())
	s := openStore(t, fmt.Sprintf("hazelcast://%s,%s,%s/locks", silent, relay.Addr(), c[1].Addr()))
	h := storetest.Acquire(t, s, storetest.WaitRequest(t, "job"))
	relay.SetLatency(2 * time.Second)
	storetest.Must(t, storetest.Retry(t, func() error { return renewOnce(t, s, h) }))
}

// Locks survive a leader that stops responding. When a second member fails, the last neither grants nor confirms.
//
// This test needs a new cluster. In Hazelcast 5.4.0, an output thread spins when it reconnects to a paused member, and
// starves its other connections. A member assigns connections to its threads in turn, so once it has had more
// connections than threads, the one between the healthy members can be among those that starve.
func TestMemberLoss(t *testing.T) {
	tier.Slow(t)
	c := startRecommendedCluster(t)
	leader, err := c.Leader()
	storetest.Must(t, err)
	a, b := openStore(t, c.URL(leader)), openStore(t, c.URL(leader+1))
	h, waiter := storetest.Acquire(t, a, storetest.WaitRequest(t, "job")), storetest.WaitRequest(t, "job")
	enqueue(t, b, waiter)

	start := time.Now()
	c[leader].Pause()
	storetest.Must(t, storetest.Retry(t, func() error { return renewOnce(t, a, h) }))
	storetest.Must(t, a.Release(t.Context(), h, 0))
	next := storetest.Acquire(t, b, waiter)
	if next.Token <= h.Token {
		t.Errorf("token %d follows %d", next.Token, h.Token)
	}
	t.Logf("grants resumed after %v", time.Since(start))

	c[leader].Kill()
	c[(leader+2)%len(c)].Kill()
	var wg sync.WaitGroup
	wg.Go(func() { storetest.WantError(t, "Renew", renewOnce(t, b, next), driver.ErrUnavailable) })
	for _, r := range []*driver.Request{waiter, storetest.WaitRequest(t, "free")} {
		wg.Go(func() {
			_, err := b.Acquire(t.Context(), r)
			storetest.WantError(t, "Acquire "+r.Name, err, driver.ErrUnavailable)
		})
	}
	wg.Wait()
}
