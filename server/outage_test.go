package server

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/gate"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/once"
)

// wantUnavailable checks that a request fails with an outage after the given time, or up to 0.3 s later.
func (d *daemon) wantUnavailable(after time.Duration, path, body string) {
	d.t.Helper()
	start := time.Now()
	r := d.postAny(path, "%s", body)
	took := time.Since(start)
	if r.status != http.StatusServiceUnavailable || r.Code != "" || took < after || took > after+300*time.Millisecond {
		d.t.Errorf("%s %s: %s after %v, want an outage after %v", path, body, r.text, took, after)
	}
}

func TestRequestsEndWithTheirWaitInLongOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, withReplica(store), nil)
		withResults := newDaemon(t, store, nil)
		store.SetDown(true)
		d.wantUnavailable(3*time.Second, "/v1/acquire", `{"name":"a"}`)
		withResults.wantUnavailable(3*time.Second, "/v1/once/begin", `{"key":"a"}`)

		var crowd sync.WaitGroup
		for _, wait := range []time.Duration{0, time.Millisecond, time.Second, 5 * time.Second} {
			for _, extra := range []string{``, `,"request_id":"` + wait.String() + `"`} {
				options := fmt.Sprintf(`"wait_ms":%d%s`, wait.Milliseconds(), extra)
				crowd.Go(func() { d.wantUnavailable(wait, "/v1/acquire", `{"name":"a",`+options+`}`) })
				crowd.Go(func() { d.wantUnavailable(wait, "/v1/acquire", `{"name":"b","limit":3,`+options+`}`) })
				crowd.Go(func() { withResults.wantUnavailable(wait, "/v1/once/begin", `{"key":"a",`+options+`}`) })
			}
		}
		crowd.Wait()

		store.SetDown(false)
		d.post(http.StatusOK, "/v1/acquire", `{"name":"c"}`)
	})
}

func TestIdleDaemonLearnsOfLongOutageFromItsProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, store, nil)
		store.SetDown(true)
		time.Sleep(time.Minute)
		d.wantUnavailable(0, "/v1/acquire", `{"name":"a"}`)
	})
}

func TestRestartAfterLongOutageFailsNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, store, nil)
		store.SetDown(true)
		d.wantUnavailable(3*time.Second, "/v1/acquire", `{"name":"a"}`)
		store.SetDown(false)
		d.post(http.StatusOK, "/v1/acquire", `{"name":"a"}`)

		store.SetDown(true)
		time.AfterFunc(300*time.Millisecond, func() { store.SetDown(false) })
		d.post(http.StatusOK, "/v1/acquire", `{"name":"b"}`)
	})
}

func TestPauseAfterLongOutageIsStillRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, store, nil)
		store.SetDown(true)
		d.wantUnavailable(3*time.Second, "/v1/acquire", `{"name":"a"}`)
		store.SetDown(false)
		store.Pause(2 * time.Second)
		d.post(http.StatusOK, "/v1/acquire", `{"name":"a"}`)
	})
}

// failingCall makes a request that fails, and withdraws it as the client libraries do.
func (d *daemon) failingCall() {
	request := fmt.Sprintf(`"name":"orders/%[1]s","request_id":%[1]q`, rand.Text())
	d.postAny("/v1/acquire", `{%s}`, request)
	d.postAny("/v1/release", `{%s,"unanswered":true}`, request)
}

func TestOutageLeavesBoundedCancellations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, store, nil)
		store.SetDown(true)
		for i := range 1100 {
			d.post(http.StatusServiceUnavailable, "/v1/release", `{"name":"a","request_id":"%d","unanswered":true}`, i)
		}
		markers := 0
		for entry := range store.results.Scan(t.Context(), "") {
			if strings.Contains(entry.Key, "/canceled/") {
				markers++
			}
		}
		equal(t, "markers", markers, 1000)
	})
}

func TestFailingCallsLeaveMemoryLevel(t *testing.T) {
	tier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, storetest.SlowReleases(store), nil)
		held := d.post(http.StatusOK, "/v1/acquire", `{"name":"held","ttl_ms":300000}`)
		storetest.WantBoundedCleanups(t, store.SetDown, d.failingCall, func() {
			d.post(http.StatusNoContent, "/v1/release", `{"id":%q}`, held.ID)
		})
	})
}

// A standby leader may wait for months, and polls the daemon every 10 seconds.
func TestLongWaitNeedsNoMemory(t *testing.T) {
	tier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(t, newStore(), nil)
		leader, err := clientInBubble(t, d.Handler()).Acquire(t.Context(), "a")
		must(t, err)
		standby := clientInBubble(t, d.Handler())
		done := make(chan error, 1)
		go func() { done <- standby.Do(t.Context(), "a", func(context.Context) error { return nil }) }()
		storetest.WantLevelHeap(t)
		must(t, leader.Release())
		must(t, <-done)
	})
}

// The daemon allows a driver's attempt less time than the store's gate allows a request.
func TestFirstTryLockOnSilentStoreIsOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := gate.New(256, nil)
		var silent atomic.Bool
		store := storetest.BeforeAcquire(newStore(), func(ctx context.Context, _ *driver.Request) error {
			return slots.Do(ctx, func(ctx context.Context) error {
				if silent.Load() {
					return storetest.Hang(ctx)
				}
				return nil
			})
		})
		locks := clientInBubble(t, newDaemon(t, store, nil).Handler())
		time.Sleep(time.Second)
		must(t, locks.Do(t.Context(), "a", func(context.Context) error { return nil }))

		silent.Store(true)
		var calls sync.WaitGroup
		for _, name := range []string{"a", "b", "c"} {
			calls.Go(func() {
				if _, err := locks.TryAcquire(t.Context(), name); !driver.IsOutage(err) {
					t.Errorf("got %v, want an outage", err)
				}
			})
			time.Sleep(10 * time.Millisecond)
		}
		calls.Wait()
	})
}

// A run that has waited for its lookup need not wait for the same store again.
func TestGoClientsOnceAsksSilentStoreOnceInLongOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var silent atomic.Bool
		hang := func(ctx context.Context) error {
			if !silent.Load() {
				return nil
			}
			ctx, cancel := context.WithTimeout(ctx, 2500*time.Millisecond)
			defer cancel()
			return storetest.Hang(ctx)
		}
		locks := storetest.BeforeAcquire(newStore(), func(ctx context.Context, _ *driver.Request) error { return hang(ctx) })
		results := storetest.BeforeLoad(once.NewMemoryStore(), func(ctx context.Context, _ string) error { return hang(ctx) })
		d := newDaemon(t, storetest.WithResults(locks, results), nil)
		runner := &once.Runner{Locks: clientInBubble(t, d.Handler())}
		work := func(context.Context) (bool, error) { return true, nil }
		run := func() error {
			_, err := once.Do(t.Context(), runner, "k", work, holdfast.Wait(0))
			return err
		}
		silent.Store(true)
		for i := range 5 {
			start := time.Now()
			equal(t, "outage", driver.IsOutage(run()), true)
			if took := time.Since(start); i >= 2 && took > driver.RequestTimeout {
				t.Errorf("call %d took %v, want no longer than a try-lock", i, took)
			}
		}
		silent.Store(false)
		must(t, run())
	})
}

func TestGoClientsOnceEndsWithItsWaitInLongOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := holdfasttest.New() // whose results share its outages
		locks := clientInBubble(t, newDaemon(t, store, nil).Handler(), newDaemon(t, store, nil).Handler())
		timeToFail := func(wait time.Duration) time.Duration {
			start := time.Now()
			work := func(context.Context) (bool, error) { return true, nil }
			_, err := once.Do(t.Context(), &once.Runner{Locks: locks}, "k", work, holdfast.Wait(wait))
			equal(t, "outage", driver.IsOutage(err), true)
			return time.Since(start)
		}
		store.SetDown(true)
		equal(t, "time for the first call", timeToFail(0), driver.RequestTimeout)
		for range 3 {
			time.Sleep(10 * time.Second)
			equal(t, "time without a wait", timeToFail(0), 0)
			equal(t, "time with a short wait", timeToFail(time.Second), time.Second)
		}
		store.SetDown(false)
	})
}
