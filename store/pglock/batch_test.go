//go:build integration

package pglock_test

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// batched is a URL prefix that makes the conformance suite open stores that send every call in a batch first.
const batched = "batched-"

func TestConformanceWithBatchesForced(t *testing.T) {
	tier.Slow(t)
	testConformance(t, batched)
}

func TestConformanceOfBatchesAfterPromotion(t *testing.T) { testConformanceAfterPromotion(t, batched) }

// Once the epoch records that replication is synchronous, a promotion causes no pause, so it must lose no grant.
func TestGrantWaitsForStandbyDespiteLocalCommits(t *testing.T) {
	t.Parallel()
	for function, prefix := range map[string]string{"holdfast_acquire": "", "holdfast_take": batched} {
		t.Run(function, func(t *testing.T) {
			s, standby := startReplicated(t)
			acquire(t, openStore(t, s.URL()), "other") // makes that record
			local := openStore(t, prefix+s.URL()+"?synchronous_commit=local")

			var wg sync.WaitGroup
			defer wg.Wait()
			defer standby.PauseRequests()()
			wg.Go(func() { _, _ = local.Acquire(t.Context(), newRequest("job")) })
			awaitSQL(t, s.URL(), `count(*) > 0 FROM pg_stat_activity
				WHERE wait_event = 'SyncRep' AND query LIKE '%`+function+`%'`)
		})
	}
}

// Each call has time for one round trip, but not for two.
func TestHeldLockOnSlowLinkIsNoOutage(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	rival := openStore(t, s.URL())
	storetest.Acquire(t, rival, newRequest("warm"))
	storetest.Acquire(t, rival, newRequest("orders/7"))
	for inCrowd, want := range map[bool]error{false: driver.ErrHeld, true: driver.ErrRefused} {
		relay := storetest.NewRelay(t, s.Addr())
		ctx := storetest.InterruptSecondRequest(t, relay, "orders/7")
		store := openStore(t, strings.Replace(s.URL(), s.Addr(), relay.Addr(), 1))
		if inCrowd {
			pglock.ForceBatches(store)
		}
		_, err := store.Acquire(t.Context(), newRequest("warm")) // this prepares the statements
		storetest.WantError(t, "Acquire", err, driver.ErrHeld)
		_, err = store.Acquire(ctx, newRequest("orders/7"))
		storetest.WantError(t, "Acquire", err, want)
	}
}

// cycleInCrowd has 32 callers acquire and release locks of their own, until the returned function is called.
func cycleInCrowd(t *testing.T, store driver.Store) (stop func()) {
	var wg sync.WaitGroup
	stopped := make(chan struct{})
	for i := range 32 {
		wg.Go(func() {
			for {
				h, err := store.Acquire(t.Context(), storetest.Request(fmt.Sprint("free/", i), driver.DefaultTTL))
				if err == nil {
					err = store.Release(t.Context(), h, 0)
				}
				if err != nil {
					t.Error(err)
					return
				}
				select {
				case <-stopped:
					return
				default:
				}
			}
		})
	}
	return func() {
		close(stopped)
		wg.Wait()
	}
}

func TestBlockedLockLeavesItsBatch(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	store := openStore(t, s.URL())
	pglock.ForceBatches(store)
	h := storetest.Acquire(t, store, storetest.Request("row", driver.DefaultTTL))
	execute(t, s.URL(), "BEGIN", "SELECT FROM holdfast_locks FOR UPDATE", "SELECT holdfast_lock_queue('queue')")

	defer cycleInCrowd(t, store)()
	var wg sync.WaitGroup
	wg.Go(func() { storetest.WantError(t, "Release", store.Release(t.Context(), h, 0), driver.ErrUnavailable) })
	_, err := store.Acquire(t.Context(), newRequest("queue"))
	storetest.WantError(t, "Acquire", err, driver.ErrUnavailable)
	wg.Wait()
}

func TestUnencodableNameFailsOnlyItsOwnCallInBatch(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	execute(t, s.URL(), "CREATE DATABASE latin ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
	store := openStore(t, "postgres://postgres@"+s.Addr()+"/latin")
	pglock.ForceBatches(store)

	defer cycleInCrowd(t, store)()
	for range 20 {
		_, err := store.Acquire(t.Context(), newRequest("锁"))
		wantError(t, err, "has no equivalent")
	}
}

func TestNamesWithArraySyntaxStayText(t *testing.T) {
	t.Parallel()
	store := openStore(t, startServer(t).URL())
	pglock.ForceBatches(store)
	for _, name := range []string{"NULL", `a","b`, `{a,b}`, ` a\`, "it's $1"} {
		r := storetest.Request(name, driver.DefaultTTL)
		r.Label = name
		h := storetest.Acquire(t, store, r)
		var labels []string
		for lock, err := range store.List(t.Context(), name, true) {
			must(t, err)
			labels = append(labels, lock.Holders[0].Label)
		}
		if len(labels) != 1 || labels[0] != name {
			t.Errorf("lock %q has the labels %q", name, labels)
		}
		must(t, store.Release(t.Context(), h, 0))
	}
}

// The conformance suite's case has a TTL for which holdfast_give_back declines.
func TestStaleReleaseInBatchSparesLaterGrantToItsOwner(t *testing.T) {
	t.Parallel()
	store := openStore(t, startServer(t).URL())
	pglock.ForceBatches(store)
	r := storetest.Request("job", driver.DefaultTTL)
	first := storetest.Acquire(t, store, r)
	must(t, store.Release(t.Context(), first, 0))
	second := storetest.Acquire(t, store, r)
	storetest.WantError(t, "the repeated Release", store.Release(t.Context(), first, 0), driver.ErrLost)
	must(t, store.Release(t.Context(), second, 0))
}

// A batch of one stopped server process must not send all of its calls to a fallback.
func TestStuckBatchIsNoOutage(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	store := openStore(t, s.URL())
	var pid int
	const query = "SELECT pid FROM pg_stat_activity WHERE application_name = 'holdfast'"
	must(t, connect(t, s.URL()).QueryRow(t.Context(), query).Scan(&pid))
	must(t, syscall.Kill(pid, syscall.SIGSTOP))
	defer syscall.Kill(pid, syscall.SIGCONT)

	// No other call shows that the server is up.
	storetest.WantError(t, "the batch", pglock.AcquireTogether(t.Context(), store, newRequest("a"), newRequest("b")),
		driver.ErrRefused)
}

func TestBatchThatCannotCommitIsOutage(t *testing.T) {
	t.Parallel()
	s, standby := startReplicated(t)
	store := openStore(t, s.URL())
	acquire(t, store, "other")
	defer standby.PauseRequests()()
	if err := pglock.AcquireTogether(t.Context(), store, newRequest("a"), newRequest("b")); !driver.IsOutage(err) {
		t.Errorf("the batch = %v, want an outage", err)
	}
}
