package helper

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

func TestOnlyClientsWithEqualSettingsShareTheStore(t *testing.T) {
	run(t, nil, func(a *app) {
		opens := 0
		a.open = func(context.Context, string, time.Duration) (holdfast.Store, error) {
			opens++
			return a.faults, nil
		}
		expectStore := func(wantOpens int, wantCloses int64) {
			a.Helper()
			if closes := a.faults.Closes.Load(); opens != wantOpens || closes != wantCloses {
				a.Errorf("the store was opened %d times and closed %d times, want %d and %d",
					opens, closes, wantOpens, wantCloses)
			}
		}
		second := a.openClient(2)
		a.end(a.hold("lock", "a"))
		a.succeed(a.call("close", ""))
		a.fail(a.call("lock", "a"), "other", "closed")
		a.end(a.hold("lock", "a", second))
		expectStore(1, 0)
		a.succeed(a.call("close", "", second))
		expectStore(1, 1)

		daemon := fields{"url": "holdfast://daemon"} // only a daemon takes an access token
		for i, difference := range []fields{
			{},
			{"url": "holdfast://other"},
			{"prefix": "shop/"},
			{"label": "other"},
			{"timeout_ms": 1000},
			{"access_token": "secret"},
			{"default_access_token": "secret"},
		} {
			a.end(a.hold("lock", "a", a.openClient(10+i, daemon, difference)))
			expectStore(2+i, 1)
		}
		a.fail(a.call("lock", "a", a.openClient(20, daemon, fields{"protocol": 99})), "other", "version 99")
		a.fail(a.call("lock", "a", a.openClient(21, daemon, fields{"prefix": 1})), "invalid", "prefix")
	})
}

func TestFakeSoonSkipsADailyJobWhoseLockIsHeld(t *testing.T) {
	run(t, fields{"fake": true}, func(a *app) {
		a.succeed(a.call("hold", "report"))
		start := time.Now()
		a.fail(a.call("job", "report", fields{"once_per": "day"}), "held", "")
		if took := time.Since(start); took > time.Second {
			t.Errorf("the job was skipped after %v", took)
		}
	})
}

func TestFakesShareNothing(t *testing.T) {
	fake := fields{"fake": true}
	run(t, fake, func(a *app) {
		a.hold("lock", "a")
		a.hold("lock", "a", a.openClient(2, fake), noWait)
	})
}

func TestSharingClientsExcludeEachOther(t *testing.T) {
	run(t, nil, func(a *app) {
		second := a.openClient(2)
		held := a.hold("lock", "a")
		within := fields{"within": []int64{held}}
		a.fail(a.call("lock", "a", second, within, noWait, fields{"reentrant": true}), "held", "")
		waiting := a.call("lock", "a", second, within)
		a.expectNothing(waiting)
		a.end(held)
		a.expect(waiting, "granted")

		a.end(a.hold("job", "report", hourly))
		a.fail(a.call("job", "report", hourly, second), "held", "")

		running := a.hold("once", "k")
		replay := a.call("once", "k", second)
		a.expectNothing(replay)
		a.end(running, fields{"result": 1})
		if done := a.succeed(replay); !done.Replayed {
			a.Errorf("done = %+v, want a replay", done)
		}
	})
}

func TestCloseEndsOnlyTheWaitsOfItsOwnClient(t *testing.T) {
	run(t, nil, func(a *app) {
		elsewhere := a.holdElsewhere("a")
		own := a.call("lock", "a")
		behind := a.call("lock", "a", a.openClient(2))
		a.expectLock("a", 1, 1)
		a.succeed(a.call("close", ""))
		a.fail(own, "held", "closed")
		a.expectNothing(behind)
		must(a, elsewhere.Release())
		a.expect(behind, "granted")
	})
}

func TestCloseOfASharingClientLeavesItsLocksToExpire(t *testing.T) {
	run(t, nil, func(a *app) {
		second := a.openClient(2)
		kept := a.hold("lock", "kept", second)
		working := []int64{
			a.hold("lock", "a"), a.hold("once", "k"), a.hold("job", "daily", daily), a.hold("job", "hourly", hourly),
			a.hold("adopt", "", fields{"handle": a.detachElsewhere("adopted")}),
		}
		next := a.call("lock", "a", second)

		prompt := a.hold("lock", "prompt")
		closing := a.call("close", "")
		time.Sleep(time.Second)
		a.end(prompt)
		a.expectLock("prompt", 0, 0)
		a.succeed(closing)
		for _, id := range working {
			a.fail(id, "lost", "closed")
			a.send("end", fields{"id": id}) // which must not free the lock
		}

		time.Sleep(ttl - time.Since(a.start) - time.Second)
		a.expectNothing(next)
		expiring := []string{"once/k", "daily", "once/jobs/daily/2027-03-28"}
		for _, name := range expiring {
			a.expectLock(name, 1, 0)
		}
		a.takes(time.Second, func() { a.expect(next, "granted") })
		time.Sleep(2 * time.Second)
		for _, name := range expiring {
			a.expectLock(name, 0, 0)
		}
		a.expectLock("hourly", 1, 0)
		a.expectLock("adopted", 1, 0)
		a.end(kept)
	})
}

// On ZooKeeper and Hazelcast, the other client's session would keep the lock forever.
func TestCloseOfASharingClientFreesLocksThatDoNotExpire(t *testing.T) {
	run(t, nil, func(a *app) {
		a.faults.InfoFunc = storetest.WithInfo(a.store, func(i *driver.Info) { i.Detach = false }).Info
		a.faults.AcquireFunc = func(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
			lasting := *r
			lasting.TTL = time.Hour
			h, err := a.store.Acquire(ctx, &lasting)
			if err == nil {
				h.TTL = r.TTL
			}
			return h, err
		}
		a.openClient(2)
		a.hold("lock", "a")
		a.succeed(a.call("close", ""))
		time.Sleep(ttl - time.Since(a.start) - time.Second)
		a.expectLock("a", 1, 0)
		time.Sleep(3 * time.Second)
		a.expectLock("a", 0, 0)
	})
}

func TestWarningsGoToTheNewestOpenClient(t *testing.T) {
	run(t, nil, func(a *app) {
		a.openClient(2)
		a.succeed(a.call("close", "", a.openClient(3)))
		a.succeed(a.call("inspect", "a")) // opens the store
		a.faults.InfoFunc = storetest.WithInfo(a.store, func(i *driver.Info) { i.Lower("unsafe") }).Info
		a.hold("lock", "a")
		if e := a.expect(0, "log"); e.Client != 2 {
			a.Errorf("the warning went to client %d, want 2", e.Client)
		}
	})
}
