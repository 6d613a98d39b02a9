//go:build integration

package hazelcastlock

import (
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/hazelcasttest"
)

// TestFaults uses one cluster with the settings that docs/stores/hazelcast.md recommends.
func TestFaults(t *testing.T) {
	t.Parallel()
	c := startCluster(t, driver.DefaultTTL,
		"-Dhazelcast.heartbeat.interval.seconds=1", "-Dhazelcast.max.no.heartbeat.seconds=5",
		"-Dhazelcast.io.output.thread.count=32")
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
	t.Run("MemberLoss", func(t *testing.T) { testMemberLoss(t, c) })
}

func testSessionTTL(t *testing.T, c hazelcasttest.Cluster) {
	_, err := OpenStore(t.Context(), c.URL(0), time.Minute)
	wantError(t, "OpenStore with a longer TTL than the members'", err, driver.ErrInvalid)
	for ttl, want := range map[time.Duration]int{10 * time.Second: 1, driver.DefaultTTL: 0} {
		s, err := OpenStore(t.Context(), c.URL(0), ttl)
		check(t, err)
		if got := s.Info().Warnings; len(got) != want {
			t.Errorf("TTL %v: got warnings %q, want %d", ttl, got, want)
		}
		check(t, s.Close())
	}
}

// openRelayed opens a store through a relay. The store holds a lock that must survive the test, so the test cannot
// pass by losing the session.
func openRelayed(t *testing.T, c hazelcasttest.Cluster) (driver.Store, *testserver.Relay) {
	t.Helper()
	relay := newRelay(t, c[0].Addr())
	s := openStore(t, "hazelcast://"+relay.Addr()+"/locks")
	kept := acquire(t, s, waitRequest(t, "kept"))
	t.Cleanup(func() { check(t, retry(func() error { return s.Release(context.Background(), kept, 0) })) })
	return s, relay
}

// A lock whose release failed is freed without a retry.
func testFailedRelease(t *testing.T, c hazelcasttest.Cluster) {
	a, relay := openRelayed(t, c)
	h := acquire(t, a, waitRequest(t, "job"))
	relay.SetTarget("127.0.0.1:1")
	relay.Disconnect()
	wantError(t, "Release", a.Release(t.Context(), h, 0), driver.ErrUnavailable)
	relay.SetTarget(c[0].Addr())
	acquire(t, openStore(t, c.URL(0)), waitRequest(t, "job"))
}

// enqueue leaves r waiting for a lock that is held.
func enqueue(t *testing.T, s driver.Store, r *driver.Request) {
	t.Helper()
	wantError(t, "Acquire", retry(func() error {
		_, err := s.Acquire(shortContext(t), r)
		return err
	}), driver.ErrHeld)
}

// A waiter gives up while its grant is in flight, and then the connection breaks.
func testLostGrant(t *testing.T, c hazelcasttest.Cluster) {
	a, relay := openRelayed(t, c)
	b := openStore(t, c.URL(0))
	first, r := acquire(t, b, waitRequest(t, "job")), waitRequest(t, "job")
	enqueue(t, a, r)
	relay.SetLatency(2 * time.Second)
	check(t, b.Release(t.Context(), first, 0))
	enqueue(t, b, waitRequest(t, "kept")) // a round trip, during which the relay holds back the grant
	relay.SetLatency(0)
	_ = a.Release(shortContext(t), &driver.Hold{Request: *r}, 0)
	relay.Disconnect()
	_ = retry(func() error { return a.Release(t.Context(), &driver.Hold{Request: *r}, 0) })
	acquire(t, b, waitRequest(t, "job"))
}

// A lock request takes effect after its release has completed, and the response is lost.
func testLateRequest(t *testing.T, c hazelcasttest.Cluster) {
	a, relay := openRelayed(t, c)
	r := waitRequest(t, "job")
	relay.SetLatency(time.Second)
	_, err := a.Acquire(shortContext(t), r)
	wantError(t, "Acquire", err, driver.ErrUnavailable)
	store := a.(*Store)
	store.mu.Lock()
	sess := store.session
	late := sess.contenders[r.ID()].lockRequest()
	store.mu.Unlock()
	relay.Disconnect()
	relay.SetLatency(0)
	_ = retry(func() error { return a.Release(t.Context(), &driver.Hold{Request: *r}, 0) })

	// Replay the request, as a member would after a pause.
	response, err := store.invoke(t.Context(), sess, late)
	if err != nil || response.long(0) == 0 {
		t.Fatalf("the late request did not obtain the lock: %v", err)
	}
	acquire(t, openStore(t, c.URL(0)), waitRequest(t, "job"))
}

// A client skips a member that never responds, and leaves one that stops responding.
func testUnresponsiveMember(t *testing.T, c hazelcasttest.Cluster) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	defer silent.Close()
	relay := newRelay(t, c[0].Addr())
	s := openStore(t, fmt.Sprintf("hazelcast://%s,%s,%s/locks", silent.Addr(), relay.Addr(), c[1].Addr()))
	h := acquire(t, s, waitRequest(t, "job"))
	relay.SetLatency(2 * time.Second)
	check(t, retry(func() error { return renew(t, s, h) }))
}

// Locks survive a leader that stops responding. When a second member fails, the last neither grants nor confirms.
func testMemberLoss(t *testing.T, c hazelcasttest.Cluster) {
	leader, err := c.Leader()
	check(t, err)
	a, b := openStore(t, c.URL(leader)), openStore(t, c.URL(leader+1))
	h, waiter := acquire(t, a, waitRequest(t, "job")), waitRequest(t, "job")
	enqueue(t, b, waiter)

	start := time.Now()
	c[leader].Pause()
	check(t, retry(func() error { return renew(t, a, h) }))
	check(t, a.Release(t.Context(), h, 0))
	next := acquire(t, b, waiter)
	if next.Token <= h.Token {
		t.Errorf("token %d follows %d", next.Token, h.Token)
	}
	t.Logf("grants resumed after %v", time.Since(start))

	c[leader].Kill()
	c[(leader+2)%len(c)].Kill()
	var wg sync.WaitGroup
	wg.Go(func() { wantError(t, "Renew", renew(t, b, next), driver.ErrUnavailable) })
	for _, r := range []*driver.Request{waiter, waitRequest(t, "free")} {
		wg.Go(func() {
			_, err := b.Acquire(t.Context(), r)
			wantError(t, "Acquire "+r.Name, err, driver.ErrUnavailable)
		})
	}
	wg.Wait()
}
