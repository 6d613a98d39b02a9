//go:build integration

package redislock_test

import (
	"fmt"
	"hash/crc32"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

func TestConformanceWithBatchesForced(t *testing.T) {
	tier.Slow(t)
	testConformance(t, batched)
}

// A former holder's releases share their batches with those of other locks.
func TestStaleReleaseInBatchSparesTheHolder(t *testing.T) {
	t.Parallel()
	url := startServer(t).URL()
	holder, s := mustOpen(t, url), mustOpen(t, batched+url)
	h := mustAcquire(t, holder, "holder")
	stale := &driver.Hold{Request: *request("former"), Token: h.Token - 1}
	var wg sync.WaitGroup
	for i := range 16 {
		wg.Go(func() {
			for range 50 {
				own, err := s.Acquire(t.Context(), storetest.Request(fmt.Sprint("free/", i), time.Minute))
				if err != nil {
					t.Errorf("Acquire of a lock that was released: %v", err)
					return
				}
				wantError(t, "Release", s.Release(t.Context(), own, 0), nil)
				wantError(t, "Release by the former holder", s.Release(t.Context(), stale, 0), driver.ErrLost)
			}
		})
	}
	wg.Wait()
	wantError(t, "Renew", storetest.RetryRenew(t, holder, h), nil)
}

// One lock is held, and the key of another has the wrong type, which fails any script that reads it.
func TestBadLockFailsOnlyItsOwnCallInBatch(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	storetest.Acquire(t, mustOpen(t, server.URL()), storetest.Request("held", time.Minute))
	tag := byte(crc32.ChecksumIEEE([]byte("damaged")))
	mustDo(t, server, "LPUSH", fmt.Sprintf("holdfast:{%02x}:lock:damaged", tag), "x")
	s := mustOpen(t, batched+server.URL())

	var wg sync.WaitGroup
	repeat := func(name string, check func(*driver.Hold, error)) {
		wg.Go(func() {
			for range 50 {
				check(s.Acquire(t.Context(), storetest.Request(name, time.Minute)))
			}
		})
	}
	repeat("held", func(_ *driver.Hold, err error) { wantError(t, "Acquire", err, driver.ErrHeld) })
	repeat("damaged", func(_ *driver.Hold, err error) {
		if err == nil || !strings.Contains(err.Error(), "lock:damaged") {
			t.Errorf("Acquire = %v, want an error that names the key", err)
		}
	})
	for i := range 32 {
		var previous uint64
		repeat(fmt.Sprint("free/", i), func(h *driver.Hold, err error) {
			if err != nil || h.Token <= previous {
				t.Errorf("Acquire = %v, %v after token %d", h, err, previous)
				return
			}
			previous = h.Token
			wantError(t, "Release", s.Release(t.Context(), h, 0), nil)
		})
	}
	wg.Wait()
}

// The call has time for its batch, but not for the request that follows.
func TestHeldLockOnSlowLinkIsNoOutage(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	relay := storetest.NewRelay(t, server.Addr())
	ctx := storetest.InterruptSecondRequest(t, relay, "orders/7")
	storetest.Acquire(t, mustOpen(t, server.URL()), storetest.Request("orders/7", time.Minute))
	s := mustOpen(t, batched+strings.Replace(server.URL(), server.Addr(), relay.Addr(), 1))
	mustAcquire(t, s, "a") // this loads the script
	_, err := s.Acquire(ctx, storetest.Request("orders/7", time.Minute))
	wantError(t, "Acquire", err, driver.ErrRefused)
}
