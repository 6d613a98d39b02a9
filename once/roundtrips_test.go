package once_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/engine"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
)

const roundTrip = 20 * time.Millisecond

// A distantStore has cheap locks, and applies each request at the end of its round trip.
type distantStore struct {
	driver.Store
	releaseTime time.Duration
	acquires    atomic.Int32
	hung        atomic.Bool
	dropGrants  atomic.Int32 // the number of responses still to lose
}

func (s *distantStore) Info() driver.Info {
	info := s.Store.Info()
	info.CheapLocks = true
	return info
}

func (s *distantStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	s.acquires.Add(1)
	if s.hung.Load() {
		<-ctx.Done()
		return nil, netcall.Classify(ctx.Err())
	}
	time.Sleep(roundTrip)
	h, err := s.Store.Acquire(ctx, r)
	if err == nil && s.dropGrants.Add(-1) >= 0 {
		return nil, driver.ErrUnavailable
	}
	return h, err
}

func (s *distantStore) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	time.Sleep(s.releaseTime)
	return s.Store.Release(ctx, h, delay)
}

// withDistantStore runs a test on a client that has completed one run of another key.
func withDistantStore(t *testing.T, test func(*fixture, *distantStore)) {
	withFixture(t, func(f *fixture) {
		s := &distantStore{Store: storetest.KeepOpen(f.lockStore), releaseTime: roundTrip}
		f.Locks = storetest.NewClient(f, s, nil)
		f.results.intercept = func(_ context.Context, apply func()) error {
			time.Sleep(roundTrip)
			apply()
			return nil
		}
		_, err := f.doKey("first")
		storetest.Must(f, err)
		f.runs = 0
		test(f, s)

		storetest.Must(f, f.Locks.Close())
		f.wantNoLock()
	})
}

func (f *fixture) wantRoundTrips(want time.Duration, call func()) {
	f.Helper()
	start := time.Now()
	call()
	if got := time.Since(start); got.Round(roundTrip/4) != want*roundTrip {
		f.Errorf("the call took %v, want %d round trips of %v", got, want, roundTrip)
	}
}

func (f *fixture) wantNoLock() {
	f.Helper()
	for lock := range f.lockStore.List(f.Context(), "", false) {
		f.Errorf("lock %s is still held", lock.Name)
	}
}

func (f *fixture) forget() {
	f.Helper()
	_, err := f.Forget(f.Context(), "k")
	storetest.Must(f, err)
}

// A helperCall stands for the application of a helper process.
type helperCall struct{}

func (helperCall) Nest(ctx context.Context) context.Context { return ctx }
func (helperCall) Queued()                                  {}
func (helperCall) Attempted(error)                          {}
func (helperCall) Leased(string, *engine.Lease)             {}
func (helperCall) Manual() bool                             { return false }
func (helperCall) Responsive(time.Duration) bool            { return true }
func (helperCall) Renewed(string)                           {}

func inHelper(o *engine.AcquireOptions) { o.Remote = helperCall{} }

// The program may exit after any of the calls, without closing its client.
func TestCallsTakeFewRoundTripsAndLeaveNoLock(t *testing.T) {
	withDistantStore(t, func(f *fixture, _ *distantStore) {
		call := func(run int, roundTrips time.Duration) {
			f.Helper()
			f.wantRoundTrips(roundTrips, func() { f.want(run, nil, succeed) })
			f.wantNoLock()
		}
		call(1, 4) // a first run after a first run
		call(1, 2) // a replay after a first run
		call(1, 1) // a replay after a replay
		f.forget()
		call(2, 5) // a first run after a replay
	})
}

func TestHelperDoesNotWaitForTheRelease(t *testing.T) {
	withDistantStore(t, func(f *fixture, _ *distantStore) {
		f.wantRoundTrips(3, func() { f.want(1, nil, succeed, inHelper) })
		time.Sleep(2 * roundTrip)
		f.wantNoLock()
		f.wantRoundTrips(1, func() { f.want(1, nil, succeed, inHelper) })
		time.Sleep(2 * roundTrip)
		f.forget()
		f.want(2, nil, succeed, inHelper) // a call that made no guess does wait
		f.wantNoLock()
	})
}

func TestOnlyOneReplayTakesALockAfterAFirstRun(t *testing.T) {
	withDistantStore(t, func(f *fixture, s *distantStore) {
		replay := func(times int, want int32) {
			f.Helper()
			before := s.acquires.Load()
			for range times {
				_, err := f.doKey("first")
				storetest.Must(f, err)
			}
			if got := s.acquires.Load() - before; got != want {
				f.Errorf("%d replays made %d acquires, want %d", times, got, want)
			}
		}
		replay(15, 1)
		f.Locks = storetest.NewClient(f, s, nil)
		replay(1, 0)
	})
}

func TestForgottenKeyDoesNotFindItsOwnLockHeld(t *testing.T) {
	for name, caller := range map[string]holdfast.AcquireOption{"go": holdfast.Label("go"), "helper": inHelper} {
		t.Run(name, func(t *testing.T) {
			withDistantStore(t, func(f *fixture, s *distantStore) {
				s.releaseTime = 5 * roundTrip // long enough for a key to be forgotten and looked up again
				f.want(1, nil, succeed, caller)
				f.forget()
				f.want(2, nil, succeed, caller, holdfast.Wait(0))
				time.Sleep(time.Second)
				f.want(2, nil, succeed, caller)
				f.forget()
				f.want(3, nil, succeed, caller, holdfast.Wait(0))
			})
		})
	}
}

func TestEarlyAcquireAddsNoTimeToAnOutage(t *testing.T) {
	withDistantStore(t, func(f *fixture, s *distantStore) {
		s.hung.Store(true)
		f.wantRoundTrips(driver.RequestTimeout/roundTrip, func() {
			f.want(0, holdfast.ErrUnavailable, succeed, holdfast.Wait(0))
		})
		f.wantRoundTrips(1+100*time.Millisecond/roundTrip, func() {
			_, err := f.doKey("first")
			storetest.Must(f, err)
		})
		s.hung.Store(false)
	})
}

func TestReplayDoesNotWaitForAHolder(t *testing.T) {
	withDistantStore(t, func(f *fixture, _ *distantStore) {
		lease, err := f.newClient("").Acquire(f.Context(), "once/first")
		storetest.Must(f, err)
		f.wantRoundTrips(1+100*time.Millisecond/roundTrip, func() {
			_, err := f.doKey("first")
			storetest.Must(f, err)
		})
		storetest.Must(f, lease.Release())
	})
}

func TestReplayLeavesNoMinimumHoldTime(t *testing.T) {
	withDistantStore(t, func(f *fixture, _ *distantStore) {
		_, err := once.Do(f.Context(), f.Runner, "first", func(context.Context) (int, error) { return 0, errWork },
			holdfast.HoldAtLeast(time.Minute))
		storetest.Must(f, err)
		f.wantNoLock()
	})
}

func TestPanicReleasesTheEarlyLock(t *testing.T) {
	withDistantStore(t, func(f *fixture, _ *distantStore) {
		defer func() {
			if recover() == nil {
				f.Error("the panic did not reach the caller")
			}
			f.wantNoLock()
		}()
		_, _ = f.do(f.Context(), func(context.Context) error { panic("in the work") })
	})
}

// The holder of "outer" does not wait for the call, so the two waits form no cycle.
func TestCallInBackgroundWorkIsNoDeadlock(t *testing.T) {
	withDistantStore(t, func(f *fixture, _ *distantStore) {
		other := f.newClient("")
		var wg sync.WaitGroup
		wg.Go(func() {
			storetest.Must(f, other.Do(f.Context(), "once/k", func(ctx context.Context) error {
				time.Sleep(time.Second)
				return other.Do(ctx, "outer", succeed)
			}))
		})
		storetest.Must(f, f.Locks.Do(f.Context(), "outer", func(ctx context.Context) error {
			wg.Go(func() {
				_, err := f.do(context.WithoutCancel(ctx), succeed)
				storetest.Must(f, err)
			})
			time.Sleep(time.Minute)
			return nil
		}))
		wg.Wait()
	})
}

func TestFailedRunHasReleasedItsLock(t *testing.T) {
	withDistantStore(t, func(f *fixture, _ *distantStore) {
		f.want(1, errWork, fail(errWork))
		lease, err := f.newClient("").TryAcquire(f.Context(), "once/k")
		storetest.Must(f, err)
		storetest.Must(f, lease.Release())
	})
}

func TestEarlyAcquireWhoseResponseIsLostIsRetried(t *testing.T) {
	withDistantStore(t, func(f *fixture, s *distantStore) {
		s.dropGrants.Store(1)
		f.want(1, nil, succeed, holdfast.Wait(0))
		time.Sleep(time.Second)
		s.dropGrants.Store(1)
		f.want(1, nil, succeed) // and cleaned up after a replay
	})
}

func TestEarlyAcquiresOfDuplicatesRunOnce(t *testing.T) {
	withDistantStore(t, func(f *fixture, _ *distantStore) {
		var wg sync.WaitGroup
		start := time.Now()
		for i := range 20 {
			wg.Go(func() {
				time.Sleep(time.Duration(i/2) * roundTrip / 2)
				f.want(1, nil, succeed)
			})
		}
		wg.Wait()
		if took := time.Since(start); took > driver.DefaultTTL/2 {
			f.Errorf("the calls took %v, so one has waited for a lock to expire", took)
		}
	})
}

func TestCanceledCallReleasesItsEarlyLock(t *testing.T) {
	withDistantStore(t, func(f *fixture, _ *distantStore) {
		ctx, cancel := context.WithTimeout(f.Context(), roundTrip/2)
		defer cancel()
		if run, err := f.do(ctx, succeed); err == nil {
			f.Errorf("a canceled call made run %d", run)
		}
	})
}
