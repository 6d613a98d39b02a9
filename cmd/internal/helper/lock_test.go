package helper

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

func TestLockIsRenewedUntilItsEnd(t *testing.T) {
	run(t, fields{"prefix": "shop/"}, func(a *app) {
		id := a.call("lock", "a")
		grant := a.expect(id, "granted")
		if grant.Name != "a" || grant.Token == 0 || grant.TTL.Duration() != ttl {
			a.Errorf("grant = %+v, want the name without its prefix, a token and the default TTL", grant)
		}
		for e := grant; time.Since(a.start) < 3*ttl; e = a.expect(id, "extended") {
			if left := a.left(e); left < ttl*9/10 || left >= ttl {
				a.Fatalf("%s leaves %v, want a little less than the TTL", e.Event, left)
			}
		}
		a.expectLock("shop/a", 1, 0)
		a.end(id)
		a.expectLock("shop/a", 0, 0)
	})
}

func TestWaitEndsWithTheHolder(t *testing.T) {
	run(t, nil, func(a *app) {
		a.holdElsewhere("a")
		a.takes(5*time.Second, func() {
			f := a.fail(a.call("lock", "a", fields{"wait_ms": 5000}), "held", `lock "a" is held`)
			if f.Lost {
				a.Errorf("error = %+v, want no loss", f)
			}
		})
		f := a.fail(a.call("lock", "a", fields{"wait_ms": 0}), "held", `lock "a" is held by other`)
		if f.Holder != "other" {
			a.Errorf("holder = %q, want other", f.Holder)
		}
	})
}

func TestCallsQueueInTheOrderOfTheirLines(t *testing.T) {
	run(t, nil, func(a *app) {
		var ids []int64
		var lines strings.Builder
		for range 2000 {
			id := a.newID()
			ids = append(ids, id)
			lines.WriteString(a.line("lock", fields{"id": id, "name": "a"}))
		}
		a.write(lines.String())
		for _, id := range ids {
			a.expect(id, "granted")
			a.end(id)
		}
	})
}

func TestRequestThatWaitedInThePipe(t *testing.T) {
	run(t, nil, func(a *app) {
		a.holdElsewhere("held")
		free, held := a.newID(), a.newID()
		lines := a.line("lock", fields{"id": free, "name": "free"}) +
			a.line("lock", fields{"id": held, "name": "held", "wait_ms": 25_000})
		a.frozen.Store(true)
		time.Sleep(20 * time.Second)
		a.write(lines)
		if left := a.left(a.expect(free, "granted")); left < ttl*9/10 || left >= ttl {
			a.Errorf("the grant leaves %v, want a little less than the TTL", left)
		}
		a.takes(5*time.Second, func() { a.fail(held, "held", "") })
	})
}

func TestLossStopsTheWork(t *testing.T) {
	run(t, nil, func(a *app) {
		id := a.hold("lock", "a")
		a.store.Lose("a")
		const message = `lock "a" was lost: it expired or was forcibly released`
		if stop := a.expect(id, "stop"); !stop.Lost || stop.Error.Kind != "lost" || stop.Error.Message != message {
			a.Errorf("stop = %+v with %+v, want a loss", stop, stop.Error)
		}
		a.send("end", fields{"id": id})
		a.fail(id, "lost", message)
	})
}

func TestMaximumHoldTimeStopsTheWorkButKeepsTheLock(t *testing.T) {
	run(t, nil, func(a *app) {
		id := a.hold("lock", "a", fields{"hold_at_most_ms": 60_000})
		if stop := a.expect(id, "stop"); stop.Lost || stop.Error.Kind != "held_too_long" {
			a.Errorf("stop = %+v with %+v, want held_too_long without a loss", stop, stop.Error)
		}
		a.expectLock("a", 1, 0)
		a.send("end", fields{"id": id})
		a.fail(id, "held_too_long", "maximum hold time")
		a.expectLock("a", 0, 0)
	})
}

func TestCancelEndsAWait(t *testing.T) {
	run(t, nil, func(a *app) {
		a.holdElsewhere("a")
		id := a.call("lock", "a")
		a.expectLock("a", 1, 1)
		a.send("cancel", fields{"id": id})
		a.fail(id, "held", "")
		a.expectLock("a", 1, 0)
	})
}

func TestCancelThatCrossesAGrant(t *testing.T) {
	for op, lock := range map[string]string{"lock": "a", "once": "once/a"} {
		// The application has not read the grant yet.
		t.Run(op+"/in the pipe", func(t *testing.T) {
			run(t, nil, func(a *app) {
				id := a.hold(op, "a", fields{"at_most_once": true})
				a.send("cancel", fields{"id": id})
				a.send("cancel", fields{"id": id})
				a.succeed(id)
				a.expectNothing(id)
				a.expectLock(lock, 0, 0)
				a.hold(op, "a", fields{"at_most_once": true})
			})
		})
		t.Run(op+"/in the network", func(t *testing.T) {
			run(t, nil, func(a *app) {
				a.faults.AcquireFunc = func(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
					defer time.Sleep(time.Second)
					return a.store.Acquire(ctx, r)
				}
				id := a.call(op, "a", fields{"at_most_once": true})
				a.expectLock(lock, 1, 0)
				a.send("cancel", fields{"id": id})
				a.expect(id, "done")
				a.expectLock(lock, 0, 0)
				a.hold(op, "a", fields{"at_most_once": true})
			})
		})
	}
}

func TestSetHasACallForEachName(t *testing.T) {
	run(t, nil, func(a *app) {
		other := a.holdElsewhere("c")
		names := fields{"names": []string{"c", "a", "b"}}
		id := a.call("lock_all", "", names, fields{"wait_ms": 0})
		for i := range int64(3) {
			a.fail(id+i, "held", `"c"`)
		}
		a.expectLock("a", 0, 0)

		id = a.call("lock_all", "", names)
		time.Sleep(2 * ttl)
		a.expectNothing(id + 1)
		must(a, other.Release())
		for i, name := range []string{"c", "a", "b"} {
			if grant := a.expect(id+int64(i), "granted"); grant.Name != name || a.left(grant) < ttl/2 {
				a.Errorf("grant %d = %+v, want a fresh one for %q", i, grant, name)
			}
		}
		a.end(id + 1)
		a.expectLock("a", 0, 0)
		a.expect(id, "extended")
		a.expect(id+2, "extended")
	})
}

func TestNestedCalls(t *testing.T) {
	run(t, nil, func(a *app) {
		outer, unrelated := a.hold("lock", "a"), a.hold("lock", "b")
		within := fields{"within": []int64{outer, unrelated}}
		a.fail(a.call("lock", "a", within), "self_deadlock", "")
		inner := a.hold("lock", "a", within, fields{"reentrant": true})
		a.end(outer)
		a.expect(inner, "extended")
		a.end(inner)
		a.hold("lock", "a", within) // a call that has ended does not count
	})
}

func TestDeadlockNamesItsCycleWithoutThePrefix(t *testing.T) {
	run(t, fields{"prefix": "shop/"}, func(a *app) {
		first, second := a.hold("lock", "a"), a.hold("lock", "b")
		waits := []int64{
			a.call("lock", "b", fields{"within": []int64{first}}),
			a.call("lock", "a", fields{"within": []int64{second}}),
		}
		time.Sleep(time.Minute)
		victims := append(a.pending(waits[0]), a.pending(waits[1])...)
		if len(victims) != 1 {
			a.Fatalf("got %d messages, want one", len(victims))
		}
		f := victims[0].Error
		if f.Kind != "deadlock" || len(f.Cycle) != 2 || strings.Contains(f.Message+f.Cycle[0].Name, "shop/") {
			a.Errorf("error = %+v, want a cycle of two locks without the prefix", f)
		}
	})
}

func TestDetachAndAdopt(t *testing.T) {
	run(t, nil, func(a *app) {
		id := a.hold("lock", "a", fields{"ttl_ms": 600_000})
		handle := fields{"handle": a.succeed(a.call("detach", "", fields{"lease": id})).Handle}
		a.end(id)
		a.expectLock("a", 1, 0)

		id = a.call("adopt", "", handle)
		if grant := a.expect(id, "granted"); grant.Name != "a" || grant.TTL.Duration() != ttl {
			a.Errorf("grant = %+v, want the lock's name and the TTL of its adoption lock", grant)
		}
		a.fail(a.call("adopt", "", handle), "held", "the handle is in use")
		a.takes(ttl/3, func() { a.expect(id, "extended") }) // long before the lock itself is due
		a.end(id)
		a.expectLock("a", 0, 0)
		a.fail(a.call("detach", "", fields{"lease": id}), "lost", "")
	})
}

// detachElsewhere returns the handle of a lock that another process has taken for an hour.
func (a *app) detachElsewhere(name string) string {
	a.Helper()
	lease, err := a.other.TryAcquire(a.Context(), name, holdfast.TTL(time.Hour))
	must(a, err)
	handle, err := lease.Detach(a.Context())
	must(a, err)
	return handle
}

// A client waits until much of the TTL in the grant is left, so a TTL that the deadline cannot reach would hang it.
func TestReentrantGrantHasTheTTLThatLimitsItsDeadline(t *testing.T) {
	run(t, nil, func(a *app) {
		for name, outer := range map[string]struct {
			id  int64
			ttl time.Duration
		}{
			"adopted": {a.hold("adopt", "", fields{"handle": a.detachElsewhere("adopted")}), ttl},
			"long":    {a.hold("lock", "long", fields{"ttl_ms": 600_000}), 10 * time.Minute},
		} {
			id := a.call("lock", name, noWait, fields{"reentrant": true, "within": []int64{outer.id}})
			if grant := a.expect(id, "granted"); grant.TTL.Duration() != outer.ttl || a.left(grant) < outer.ttl/2 {
				a.Errorf("%s: grant = %+v with %v left, want a TTL of %v", name, grant, a.left(grant), outer.ttl)
			}
		}
	})
}

func TestUnusedAdoptionLeavesTheHandleValid(t *testing.T) {
	run(t, withTimeout, func(a *app) {
		handle := fields{"handle": a.detachElsewhere("a")}
		id := a.hold("adopt", "", handle)
		a.send("cancel", fields{"id": id})
		a.succeed(id)

		a.delayAcquires(time.Second)
		a.expect(a.call("adopt", "", handle), "done")
		time.Sleep(time.Minute)
		a.delayAcquires(0)
		a.hold("adopt", "", handle)
	})
}

func TestInspectAndBreak(t *testing.T) {
	run(t, nil, func(a *app) {
		shared := fields{"shared": true}
		readers := []int64{a.hold("lock", "a", shared), a.hold("lock", "a", shared)}
		writer := a.call("lock", "a", fields{"label": "writer"})
		synctest.Wait()
		lock := a.succeed(a.call("inspect", "a"))
		if len(lock.Holders) != 2 || len(lock.Waiters) != 1 || lock.Waiters[0].Label != "writer" {
			a.Fatalf("lock = %+v, want two holders and the writer", lock)
		}
		if done := a.succeed(a.call("break", "a", fields{"owner": "nobody"})); done.Removed != 0 {
			a.Errorf("removed %d for an unknown owner", done.Removed)
		}
		if done := a.succeed(a.call("break", "a")); done.Removed != 2 {
			a.Errorf("removed %d, want both holders", done.Removed)
		}
		a.takes(0, func() {
			a.expect(readers[0], "stop")
			a.expect(readers[1], "stop")
			a.expect(writer, "granted")
		})
	})
}

func TestFakeLosesALockOfAWaitingSet(t *testing.T) {
	run(t, fields{"fake": true}, func(a *app) {
		blocker := a.hold("lock", "b")
		set := a.call("lock_all", "", fields{"names": []string{"a", "b"}})
		synctest.Wait()
		a.succeed(a.call("lose", "a"))
		thief := a.hold("lock", "a", fields{"wait_ms": 0})
		a.end(blocker)
		a.expectNothing(set)
		a.end(thief)
		a.expect(set, "granted")
	})
}
