package helper

import (
	"context"
	"fmt"
	"iter"
	"net/http"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/jobs"
)

// shedLock is how the Java client asks for the lock of a task whose lockAtMostFor is 10 minutes.
var shedLock = fields{"manual": true, "record": true, "wait_ms": 0, "ttl_ms": 600_000, "expect_ms": 3_600_000}

func (a *app) renew(id int64, d time.Duration) int64 {
	return a.call("renew", "", fields{"lease": id, "ttl_ms": d.Milliseconds()})
}

// expectJob checks the state of a job and the outcome of its latest run, and returns that run.
func (a *app) expectJob(name string, state jobs.State, outcome jobs.Outcome) jobs.Run {
	a.Helper()
	time.Sleep(time.Second) // the record is written in the background
	job, err := jobs.New(a.other, nil).Get(a.Context(), name)
	must(a, err)
	if job.State != state || job.Runs[0].Outcome != outcome {
		a.Fatalf("job = %+v, want the state %s and the outcome %s", job, state, outcome)
	}
	return job.Runs[0]
}

func TestManualLeaseLastsOnlyAsLongAsItIsRenewed(t *testing.T) {
	run(t, nil, func(a *app) {
		id := a.hold("lock", "a", fields{"manual": true})
		for _, d := range []time.Duration{ttl, 5 * time.Minute} {
			time.Sleep(ttl / 2)
			renewal := a.renew(id, d)
			if left := a.left(a.expect(id, "extended")); left > d || left < d*97/100 {
				a.Errorf("the lease has %v left, want almost %v", left, d)
			}
			a.succeed(renewal)
		}
		a.succeed(a.renew(id, time.Second)) // which does not shorten it

		time.Sleep(4*time.Minute + 50*time.Second)
		a.expectNothing(id)
		a.expectLock("a", 1, 0)
		time.Sleep(11 * time.Second)
		a.expect(id, "stop")
		a.expectLock("a", 0, 0)
		a.fail(a.renew(id, ttl), "lost", "")
	})
}

func TestRenewalThatFails(t *testing.T) {
	run(t, nil, func(a *app) {
		id := a.hold("lock", "a", fields{"manual": true})
		a.fail(a.renew(id, 48*time.Hour), "invalid", "48h")
		a.store.SetDown(true)
		a.takes(driver.RequestTimeout, func() { a.fail(a.renew(id, time.Hour), "unavailable", "") })
		a.store.SetDown(false)
		if events := a.pending(id); len(events) > 0 {
			a.Errorf("got %+v, want the deadline to stay", events[0])
		}
		a.store.Lose("a")
		a.fail(a.renew(id, time.Hour), "lost", "")
		a.expect(id, "stop")
		a.fail(a.renew(a.newID(), ttl), "lost", "")

		limited := a.hold("lock", "limited", fields{"hold_at_most_ms": 1000})
		a.expect(limited, "stop")
		a.fail(a.renew(limited, time.Hour), "held_too_long", "")
	})
}

func TestReleaseWithADelay(t *testing.T) {
	run(t, nil, func(a *app) {
		a.end(a.hold("lock", "a"), fields{"delay_ms": 120_000})
		time.Sleep(119 * time.Second)
		a.expectLock("a", 1, 0)
		time.Sleep(2 * time.Second)
		a.expectLock("a", 0, 0)
	})
}

func TestRecordedLockIsARunOfItsJob(t *testing.T) {
	run(t, nil, func(a *app) {
		id := a.hold("lock", "report", shedLock)
		run := a.expectJob("report", jobs.Running, jobs.InProgress)
		if run.HoldAtMost.Duration() != 10*time.Minute || run.Expect.Duration() != time.Hour {
			a.Errorf("run = %+v, want the TTL as its limit, and the expectation", run)
		}
		a.end(id)
		a.expectJob("report", jobs.OK, jobs.Ended)

		a.end(a.hold("lock", "report", shedLock), fields{"error": "disk full"})
		if run := a.expectJob("report", jobs.Failing, jobs.Failed); run.Detail != "disk full" {
			a.Errorf("run = %+v, want the task's error", run)
		}
	})
}

// The renewal comes before the start has been recorded.
func TestRenewedRunIsNotHungAfterItsFirstTTL(t *testing.T) {
	run(t, nil, func(a *app) {
		start := time.Now()
		a.results.CompareAndSwapFunc = func(ctx context.Context, key, old, value string, d time.Duration) (bool, error) {
			if time.Since(start) < 5*time.Second {
				return false, holdfast.ErrUnavailable
			}
			return a.results.ResultStore.CompareAndSwap(ctx, key, old, value, d)
		}
		id := a.hold("lock", "report", shedLock)
		a.succeed(a.renew(id, 30*time.Minute))
		time.Sleep(20 * time.Minute)
		a.expectJob("report", jobs.Running, jobs.InProgress)
		a.end(id)
	})
}

func TestRecordedLockIsRetriedAsAJob(t *testing.T) {
	run(t, fields{"timeout_ms": 100}, func(a *app) {
		a.faults.AcquireFunc = func(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
			if r.Name != "plain" && !callinfo.IsJob(ctx) {
				a.Errorf("the request for %s lacks a job's priority", r.Name)
			}
			return a.store.Acquire(ctx, r)
		}
		for minimum, outage := range map[time.Duration]time.Duration{0: 2 * time.Second, time.Minute: 25 * time.Second} {
			// In an outage of this age, other calls no longer retry.
			a.store.SetDown(true)
			a.fail(a.call("lock", "plain", fields{"wait_ms": 10_000}), "unavailable", "")
			time.AfterFunc(outage, func() { a.store.SetDown(false) })
			a.end(a.hold("lock", fmt.Sprint("report", minimum), shedLock, fields{"hold_at_least_ms": minimum.Milliseconds()}))
		}

		a.store.Pause(5 * time.Minute)
		a.fail(a.call("lock", "without minimum", shedLock), "unavailable/paused", "")
		a.end(a.hold("lock", "with minimum", shedLock, fields{"hold_at_least_ms": 60_000}))
	})
}

// Another host may have run the task by the time that the application wakes up.
func TestRecordedLockIsNotRepeatedAfterAStall(t *testing.T) {
	run(t, nil, func(a *app) {
		a.store.Pause(time.Minute)
		id := a.call("lock", "report", shedLock, hourly, fields{"wait_ms": 600_000})
		a.stall(2 * time.Minute)
		a.fail(id, "unavailable/refused", "frozen or blocked")
	})
}

func TestInfoAsksAStoreWithoutLookups(t *testing.T) {
	run(t, nil, func(a *app) {
		a.faults.ListFunc = storetest.WithoutList(a.store).List
		a.succeed(a.call("info", ""))
		a.expectLock(pingLock, 0, 0)
		a.holdElsewhere(pingLock)
		a.succeed(a.call("info", ""))
		a.store.SetDown(true)
		a.fail(a.call("info", ""), "unavailable", "")
	})
}

func TestInfoAsksTheStore(t *testing.T) {
	run(t, nil, func(a *app) {
		info := a.store.Info()
		shortest, _ := info.TTLRange()
		if got := a.succeed(a.call("info", "")).MinTTL.Duration(); got != shortest {
			a.Errorf("minimum TTL = %v, want %v", got, shortest)
		}
		if !a.succeed(a.call("info", "")).Detach {
			a.Error("detach = false, want true")
		}
		a.store.SetDown(true)
		a.fail(a.call("info", ""), "unavailable", "")

		a.faults.ListFunc = func(context.Context, string, bool) iter.Seq2[driver.LockInfo, error] {
			return func(yield func(driver.LockInfo, error) bool) {
				yield(driver.LockInfo{}, wire.NewProblem(http.StatusForbidden, "the token is for another prefix"))
			}
		}
		a.succeed(a.call("info", ""))
	})
}
