package helper

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/jobs"
)

// A standby leader may wait for months, with two heartbeats a second in each direction.
func TestLongWaitNeedsNoMemory(t *testing.T) {
	tier.Long(t)
	run(t, nil, func(a *app) {
		leader := a.holdElsewhere("a")
		id := a.call("lock", "a")
		storetest.WantLevelHeap(a.T)
		must(a, leader.Release())
		a.expect(id, "granted")
	})
}

// manyCalls is how often the tests of growth repeat a call. A leak of 8 bytes in each would fail them.
const manyCalls = 20_000

// heapGrowth returns by how many bytes the heap grows while step is called manyCalls times, after a warm-up.
func (a *app) heapGrowth(step func(i int)) int64 {
	const warmUp = 200
	heapAfter := func(from, to int) int64 {
		for i := from; i < to; i++ {
			step(i)
			a.mu.Lock()
			clear(a.events) // the test must not grow either
			a.mu.Unlock()
		}
		time.Sleep(time.Minute) // lets timers fire, and minimum hold times end
		return storetest.LiveHeap()
	}
	before := heapAfter(0, warmUp)
	return heapAfter(warmUp, warmUp+manyCalls) - before
}

func (a *app) expectLevelHeap(step func(i int)) {
	a.Helper()
	if growth := a.heapGrowth(step); growth >= 8*manyCalls {
		a.Errorf("the heap grew by %d bytes for each call", growth/manyCalls)
	}
}

// A dispatcher takes the next item's lock before it releases the last one, so each call is within the one before.
func TestOverlappingLeasesNeedNoMemory(t *testing.T) {
	tier.Slow(t)
	// Each of these starts a call on one of three names, and returns its IDs.
	for kind, start := range map[string]func(a *app, name string, within fields) []int64{
		"lock": func(a *app, name string, within fields) []int64 {
			return []int64{a.hold("lock", name, within)}
		},
		"lock_all": func(a *app, name string, within fields) []int64 {
			id := a.hold("lock_all", "", within, fields{"names": []string{name, name + "b"}})
			a.expect(id+1, "granted")
			return []int64{id, id + 1}
		},
		"adopt": func(a *app, name string, within fields) []int64 {
			id := a.hold("lock", name, within)
			handle := a.succeed(a.call("detach", "", fields{"lease": id})).Handle
			a.end(id)
			return []int64{a.hold("adopt", "", within, fields{"handle": handle})}
		},
		"once": func(a *app, name string, within fields) []int64 {
			a.succeed(a.call("forget", name))
			return []int64{a.hold("once", name, within)}
		},
		"job": func(a *app, name string, within fields) []int64 {
			time.Sleep(time.Millisecond)
			a.forgetJob(name)
			return []int64{a.hold("job", name, within, fields{"hold_at_least_ms": 1})}
		},
		"periodic job": func(a *app, name string, within fields) []int64 {
			a.succeed(a.call("forget", "jobs/"+name+"/2027-03-28"))
			a.forgetJob(name)
			return []int64{a.hold("job", name, within, daily)}
		},
	} {
		t.Run(kind, func(t *testing.T) {
			run(t, nil, func(a *app) {
				var previous []int64
				a.expectLevelHeap(func(i int) {
					next := start(a, fmt.Sprint(i%3), fields{"within": previous})
					for _, id := range previous {
						a.end(id)
					}
					previous = next
				})
			})
		})
	}
}

// forgetJob deletes a job's record, because encoding its 20 runs would take most of a test's time.
func (a *app) forgetJob(name string) { _ = jobs.New(a.other, nil).Retire(a.Context(), name) }

func TestCallsWithoutALeaseNeedNoMemory(t *testing.T) {
	tier.Slow(t)
	run(t, withTimeout, func(a *app) {
		a.holdElsewhere("held")
		a.end(a.hold("once", "stored"))
		a.expectLevelHeap(func(i int) {
			a.fail(a.call("lock", "held", noWait), "held", "")
			a.succeed(a.call("once", "stored"))
			a.succeed(a.call("inspect", fmt.Sprint(i)))
			a.succeed(a.call("break", fmt.Sprint(i)))
			a.succeed(a.call("info", ""))
		})
	})
}

func TestClosedClientsNeedNoMemory(t *testing.T) {
	tier.Slow(t)
	run(t, nil, func(a *app) {
		a.expectLevelHeap(func(i int) {
			sharing, alone := a.openClient(2*i+2), a.openClient(2*i+3, fields{"label": fmt.Sprint(i)})
			for _, client := range []fields{sharing, alone} {
				a.end(a.hold("lock", "a", client))
				a.succeed(a.call("close", "", client))
			}
		})
	})
}

func TestUnclosedClientsNeedLittleMemory(t *testing.T) {
	tier.Slow(t)
	run(t, nil, func(a *app) {
		growth := a.heapGrowth(func(i int) { a.end(a.hold("lock", "a", a.openClient(i+2))) })
		if growth > 100*manyCalls {
			a.Errorf("the heap grew by %d bytes for each client, want at most 100", growth/manyCalls)
		}
	})
}
