package helper

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
)

func TestFrozenApplicationLosesItsLocks(t *testing.T) {
	run(t, nil, func(a *app) {
		detached, err := a.holdElsewhere("adopted").Detach(a.Context())
		must(a, err)
		ids := map[string]int64{
			"a": a.hold("lock", "a"), "adopted": a.hold("adopt", "", fields{"handle": detached}),
			"once/k": a.hold("once", "k"), "daily": a.hold("job", "daily", daily),
		}
		a.frozen.Store(true)
		a.deaf.Store(true)
		time.Sleep(ttl)
		for name := range ids {
			a.expectLock(name, 1, 0)
		}
		time.Sleep(ttl + time.Second)
		a.expectLock("once/jobs/daily/2027-03-28", 0, 0)
		a.deaf.Store(false)
		for name, id := range ids {
			a.expectLock(name, 0, 0)
			if stop := a.expect(id, "stop"); !strings.Contains(stop.Error.Message, "frozen or blocked") {
				a.Errorf("%s: stop has %+v, want the reason", name, stop.Error)
			}
		}
	})
}

func TestFrozenAdopterGivesWayToAnother(t *testing.T) {
	run(t, nil, func(a *app) {
		handle := a.detachElsewhere("a")
		a.hold("adopt", "", fields{"handle": handle})
		a.stall(2*ttl + time.Second)
		_, err := a.other.Adopt(a.Context(), handle)
		must(a, err)
	})
}

func TestOutageAfterOurOwnStallIsARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stalls stallDetector
		stalls.tick()
		for i, step := range []struct {
			sleep        time.Duration
			tick, outage bool
		}{
			{tick, true, true},
			{4 * time.Second, false, false}, // a request's timer may fire before the next tick
			{0, true, false},
			{time.Second, true, false},
			{time.Second, true, false},
			{time.Second, true, false},
			{time.Second, true, true},
		} {
			time.Sleep(step.sleep)
			if step.tick {
				stalls.tick()
			}
			if err := stalls.explain(holdfast.ErrUnavailable); holdfast.IsOutage(err) != step.outage {
				t.Errorf("step %d: error = %v, want outage = %t", i, err, step.outage)
			}
		}
	})
}

func TestBusyApplicationKeepsItsLocks(t *testing.T) {
	for _, test := range []struct{ ttl, step time.Duration }{
		{ttl, 17 * time.Second},
		{ttl, ttl + 10*time.Second}, // the renewals stop, but resume in time
		{200 * time.Millisecond, tick},
		{time.Second, time.Second},
	} {
		t.Run(fmt.Sprintf("%v in steps of %v", test.ttl, test.step), func(t *testing.T) {
			run(t, nil, func(a *app) {
				id := a.hold("lock", "a", fields{"ttl_ms": test.ttl.Milliseconds()})
				for range 10 {
					a.stall(test.step)
				}
				a.end(id)
			})
		})
	}
}

func TestEveryByteIsASignOfLife(t *testing.T) {
	run(t, nil, func(a *app) {
		id := a.hold("once", "k", fields{"ttl_ms": 3000})
		a.frozen.Store(true)
		line := a.line("end", fields{"id": id, "result": strings.Repeat("x", 4<<20)})
		for chunk := range slices.Chunk([]byte(line), bufferSize) {
			a.pending(0)
			a.write(string(chunk))
			time.Sleep(time.Second)
			if len(a.pending(0)) == 0 {
				a.Fatal("no heartbeat while a long line is arriving")
			}
		}
		a.succeed(id)
		a.expectLock("once/k", 0, 0)
	})
}

func TestIdleApplicationGetsNoHeartbeats(t *testing.T) {
	run(t, nil, func(a *app) {
		a.frozen.Store(true)
		time.Sleep(time.Second)
		a.pending(0)
		time.Sleep(time.Hour)
		if events := a.pending(0); len(events) > 0 {
			a.Errorf("got %d messages, want none", len(events))
		}
		a.hold("lock", "a")
	})
}

func TestShortStallsKeepAWaitersPlace(t *testing.T) {
	run(t, nil, func(a *app) {
		other := a.holdElsewhere("a")
		id := a.call("lock", "a")
		a.expectLock("a", 1, 1)
		go func() { _, _ = a.other.Acquire(a.Context(), "a") }()
		for range 3 {
			a.stall(maxWaitingSilence - time.Second)
		}
		must(a, other.Release())
		a.takes(0, func() { a.expect(id, "granted") })
	})
}

func TestFrozenApplicationWinsNothing(t *testing.T) {
	run(t, nil, func(a *app) {
		var others []*holdfast.Lease
		var resumed []int64
		for i := range 50 {
			name := fmt.Sprint(i)
			others = append(others, a.holdElsewhere(name))
			resumed = append(resumed, a.call("lock", name))
		}
		others = append(others, a.holdElsewhere("once/k"), a.holdElsewhere("daily"), a.holdElsewhere("z"))
		resumed = append(resumed, a.call("once", "k"), a.call("job", "daily", daily),
			a.call("lock_all", "", fields{"names": []string{"y", "z"}}))
		expired := a.call("lock", "0", fields{"wait_ms": 20_000})
		others = append(others, a.holdElsewhere("canceled"))
		canceled := a.call("lock", "canceled")
		a.expectLock("y", 1, 0)
		a.store.Pause(20 * time.Second)
		job := a.call("job", "hourly", hourly)

		a.frozen.Store(true)
		time.Sleep(maxWaitingSilence + 2*tick)
		for _, other := range others {
			must(a, other.Release())
		}
		time.Sleep(10 * time.Second)
		for lock, err := range a.other.List(a.Context(), "") {
			a.Errorf("lock = %+v, %v; want none", lock, err)
		}
		if runs := a.runs(); len(runs) > 0 {
			a.Errorf("runs = %+v, want none", runs)
		}

		// The first byte of the "cancel" resumes the waits. If the lock were free, its grant could cross that message.
		a.holdElsewhere("canceled")
		a.send("cancel", fields{"id": canceled})
		a.wake()
		for _, id := range resumed {
			if grant := a.expect(id, "granted"); grant.Interruptions > 0 {
				a.Errorf("grant = %+v, want no interruption", grant)
			}
		}
		a.expect(canceled, "done")
		a.expectLock("canceled", 1, 0)
		a.fail(expired, "unavailable/refused", "frozen or blocked")
		a.fail(job, "unavailable/refused", "frozen or blocked")
	})
}

func TestJobThatIsGrantedDuringAStallKeepsItsLock(t *testing.T) {
	run(t, nil, func(a *app) {
		a.store.SetDown(true)
		id := a.call("job", "hourly", hourly)
		time.AfterFunc(4*time.Second, func() { a.store.SetDown(false) })
		a.stall(25 * time.Second)
		a.expect(id, "granted")
		events := a.pending(id)
		if len(events) == 0 || a.left(events[len(events)-1]) < ttl/2 {
			a.Errorf("events = %+v, want a recent renewal", events)
		}
		a.end(id)
	})
}
