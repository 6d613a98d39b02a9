package helper

import (
	"context"
	"fmt"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

const timeout = 200 * time.Millisecond

var (
	withTimeout = fields{"timeout_ms": timeout.Milliseconds()}
	noWait      = fields{"wait_ms": 0}
)

// delayAcquires makes each acquire take the given time.
func (a *app) delayAcquires(d time.Duration) {
	synctest.Wait() // earlier calls have read the field, and the race detector does not take a sleep as proof of that
	a.faults.AcquireFunc = func(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
		select {
		case <-time.After(d):
			return a.store.Acquire(ctx, r)
		case <-ctx.Done():
			return nil, netcall.Classify(ctx.Err())
		}
	}
}

// openStores gets the first call out of the way, whose timeout is a refusal because it includes our own start.
func (a *app) openStores() {
	a.Helper()
	a.end(a.hold("once", "first", noWait), fields{"no_effect": true})
}

func TestTimeoutOnASilentStoreIsAnOutage(t *testing.T) {
	run(t, withTimeout, func(a *app) {
		a.openStores()
		a.delayAcquires(time.Hour)
		a.faults.ListFunc = func(ctx context.Context, _ string, _ bool) iter.Seq2[driver.LockInfo, error] {
			return func(yield func(driver.LockInfo, error) bool) { yield(driver.LockInfo{}, storetest.Hang(ctx)) }
		}
		for _, op := range []string{"lock", "once", "inspect"} {
			a.takes(timeout, func() { a.fail(a.call(op, "a", noWait), "unavailable", "timeout of 200ms") })
		}
		a.takes(time.Second+timeout, func() { a.fail(a.call("lock", "a", fields{"wait_ms": 1000}), "unavailable", "") })

		unlimited := a.call("lock", "a")
		time.Sleep(time.Minute)
		a.expectNothing(unlimited)
	})
}

func TestSilentStoreWithoutATimeout(t *testing.T) {
	run(t, nil, func(a *app) {
		a.delayAcquires(time.Hour)
		id := a.call("lock", "a", noWait)
		a.takes(driver.RequestTimeout, func() { a.fail(id, "unavailable", `cannot acquire lock "a"`) })
	})
}

func TestTimeoutKeepsWhatTheStoreHasSaid(t *testing.T) {
	run(t, withTimeout, func(a *app) {
		a.store.Pause(2 * time.Second)
		a.fail(a.call("lock", "a", noWait), "unavailable/paused", "")
		a.faults.AcquireFunc = func(context.Context, *driver.Request) (*driver.Hold, error) {
			return nil, fmt.Errorf("%w: connection refused", driver.ErrUnavailable)
		}
		a.takes(timeout, func() { a.fail(a.call("lock", "a", noWait), "unavailable", "connection refused") })
	})
}

func TestTimeoutInOurOwnQueueIsARefusal(t *testing.T) {
	const service = 15 * time.Millisecond
	for name, interval := range map[string]time.Duration{"burst": 0, "lasting overload": service / 2} {
		t.Run(name, func(t *testing.T) {
			run(t, withTimeout, func(a *app) {
				a.delayAcquires(service)
				acquire := a.faults.AcquireFunc
				connection := make(chan struct{}, 1)
				a.faults.AcquireFunc = func(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
					select {
					case connection <- struct{}{}:
					case <-ctx.Done():
						return nil, netcall.Classify(ctx.Err())
					}
					defer func() { <-connection }()
					return acquire(ctx, r)
				}
				var ids []int64
				for i := range 300 {
					ids = append(ids, a.call("lock", fmt.Sprint(i), noWait))
					time.Sleep(interval)
				}
				time.Sleep(timeout)

				outcomes := map[string]int{}
				for _, id := range ids {
					e := a.pending(id)[0]
					if e.Error == nil {
						outcomes[e.Event]++
					} else {
						outcomes[e.Error.Code]++
					}
				}
				if outcomes["granted"] == 0 || outcomes["granted"]+outcomes["refused"] != len(ids) {
					a.Errorf("outcomes = %v, want only grants and refusals", outcomes)
				}
			})
		})
	}
}

func TestGrantAfterTheTimeoutIsGivenBack(t *testing.T) {
	run(t, withTimeout, func(a *app) {
		a.openStores()
		a.delayAcquires(time.Second)
		ids := []int64{a.call("lock", "a", noWait, hourly), a.call("once", "k", noWait)}
		for _, id := range ids {
			a.fail(id, "unavailable", "")
		}
		time.Sleep(2 * time.Second)
		for _, id := range ids {
			a.expectNothing(id)
		}
		a.expectLock("a", 0, 0)
		a.expectLock("once/k", 0, 0)
		if runs := a.runs(); len(runs) > 0 {
			a.Errorf("runs = %+v, want none", runs)
		}
	})
}

func TestTimeoutDoesNotWaitForTheCleanup(t *testing.T) {
	run(t, withTimeout, func(a *app) {
		a.results.CompareAndSwapFunc = func(ctx context.Context, _, _, _ string, _ time.Duration) (bool, error) {
			return false, storetest.Hang(ctx)
		}
		a.takes(timeout, func() { a.expect(a.call("once", "k", noWait), "done") })
	})
}

func TestTimeoutWhileOpeningIsARefusal(t *testing.T) {
	run(t, withTimeout, func(a *app) {
		open := a.open
		a.open = func(ctx context.Context, url string, ttl time.Duration) (holdfast.Store, error) {
			time.Sleep(time.Second)
			return open(ctx, url, ttl)
		}
		a.takes(timeout, func() { a.fail(a.call("lock", "a", noWait), "unavailable/refused", "still connecting") })
		a.fail(a.call("inspect", "a"), "unavailable/refused", "still connecting")
		time.Sleep(time.Second - 2*timeout - timeout/2)
		a.delayAcquires(timeout * 3 / 4)
		a.fail(a.call("lock", "b", noWait), "unavailable/refused", "")
		a.hold("lock", "a", noWait)
	})
}

func TestTimeoutOfACallWithManyStepsIsARefusal(t *testing.T) {
	run(t, withTimeout, func(a *app) {
		a.open = func(context.Context, string, time.Duration) (holdfast.Store, error) {
			return storetest.WithResultsFunc(a.faults, func(context.Context) (driver.ResultStore, error) {
				time.Sleep(2 * timeout) // on SQL, some twenty round trips
				return a.results, nil
			}), nil
		}
		a.delayAcquires(timeout / 2)
		a.fail(a.call("lock_all", "", noWait, fields{"names": []string{"a", "b", "c"}}), "unavailable/refused", "")
		a.fail(a.call("once", "k", noWait), "unavailable/refused", "still connecting")
		time.Sleep(time.Second)
		a.hold("once", "k", noWait)
	})
}

func TestTimeoutSparesWorkReleasesAndJobs(t *testing.T) {
	run(t, withTimeout, func(a *app) {
		ids := []int64{a.hold("lock", "a", noWait), a.hold("once", "k", noWait)}
		time.Sleep(time.Minute)
		a.delayAcquires(time.Second)
		ids = append(ids, a.hold("job", "hourly", hourly, noWait), a.hold("job", "daily", daily, noWait))
		ids = append(ids, a.hold("once", "unlimited")) // its wait has no end from which the timeout could count
		a.faults.ReleaseFunc = func(ctx context.Context, h *driver.Hold, delay time.Duration) error {
			time.Sleep(time.Second)
			return a.store.Release(ctx, h, delay)
		}
		for _, id := range ids {
			a.end(id)
		}
	})
}
