package drivertest

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// roomyTTL is for cases that load or slow down the store. It leaves a renewal more than 6 seconds.
const roomyTTL = 10 * time.Second

// pick returns the usual value of a case's parameter, or the one for a long run.
func pick[T any](t *test, usual, long T) T {
	if t.long {
		return long
	}
	return usual
}

// withinCapacity limits the size of a flood or crowd to [Server.Capacity].
func (t *test) withinCapacity(n int) int {
	if t.Capacity == 0 {
		return n
	}
	return min(n, t.Capacity)
}

// floodDoesNotStarveRenewals starts more calls than a pool can serve within a TTL, just before renewals are due.
func floodDoesNotStarveRenewals(t *test) {
	l := t.link()
	locks := t.publicClientAt(l.url, holdfast.Options{TTL: roomyTTL})
	var leases []*holdfast.Lease
	for i := range 8 {
		leases = append(leases, t.lease(locks, "held/"+strconv.Itoa(i)))
	}
	l.setRoundTrip(80 * time.Millisecond)
	t.sleep(locks.TTL() / 4)

	var failed failures
	for i := range t.withinCapacity(1500) {
		t.Go(func() { failed.add(locks.Do(t.ctx, t.prefix+"flood/"+strconv.Itoa(i), noWork)) })
	}
	t.Wait()
	t.wantNone(&failed, "calls of the flood failed")
	t.awaitRenewal("in a flood of calls for other locks", leases...)
	l.setRoundTrip(0)
	t.releaseLeases(leases...)
}

// awaitCrowd is like awaitWaiters for a long queue, which is expensive to list.
func (t *test) awaitCrowd(c *client, name string, n int) {
	t.Helper()
	if !t.canCountWaiters() {
		t.sleep(time.Second + time.Duration(n)*2*time.Millisecond)
		return
	}
	t.awaitProgress("waiters on "+strconv.Quote(name), n, func() int { return t.countWaiters(c, name) })
}

// awaitProgress waits until count returns want. However slow the store is, it fails only if the count stops getting
// closer.
func (t *test) awaitProgress(what string, want int, count func() int) {
	t.Helper()
	distance := func(n int) int { return max(want-n, n-want) }
	best := count()
	for best != want {
		t.eventually(strconv.Itoa(want)+" "+what+", after reaching "+strconv.Itoa(best), func() bool {
			t.sleep(200 * time.Millisecond)
			n := count()
			if distance(n) >= distance(best) {
				return false
			}
			best = n
			return true
		})
	}
}

// idleWaiterCostIsConstant compares what a waiter costs in a short queue and in one that is ten times as long.
func idleWaiterCostIsConstant(t *test) {
	kinds := map[string]conflict{"exclusive": {[]int{driver.ExclusiveLimit}, driver.ExclusiveLimit}}
	if t.has&needShared != 0 {
		kinds["shared"] = conflict{[]int{driver.ExclusiveLimit}, driver.SharedLimit}
	}
	if t.has&needSemaphores != 0 {
		kinds["semaphore"] = conflict{[]int{5, 5, 5, 5, 5}, 5}
	}
	if !t.long {
		t.compareIdleCost(kinds, t.withinCapacity(60*len(kinds))/len(kinds))
		return
	}
	for name, kind := range kinds {
		t.compareIdleCost(map[string]conflict{name: kind}, t.withinCapacity(1000))
	}
}

// compareIdleCost measures queues of the given kinds side by side, first at a tenth of the given length.
func (t *test) compareIdleCost(kinds map[string]conflict, length int) {
	ttl := pick(t, max(t.TTL, 4*time.Second), 12*time.Second)
	holder := t.clientAt(t.URL, ttl)
	waiting, cancel := context.WithCancel(t.ctx)
	defer cancel()

	var holds []*driver.Hold
	clients := map[string]*client{}
	counters := map[string]func() int64{}
	for name, kind := range kinds {
		for _, limit := range kind.holders {
			holds = append(holds, t.mustAcquire(holder, name, limit))
		}
		l := t.link()
		clients[name] = t.clientAt(l.url, ttl)
		counters["bytes per "+name+" waiter"] = func() int64 { return l.total((*testserver.Relay).Bytes) }
	}
	if t.Work != nil {
		counters["work in the server per waiter"] = t.Work
	}

	queued := 0
	growTo := func(n int) {
		for name, kind := range kinds {
			for range n - queued {
				t.acquireAsync(waiting, clients[name], name, kind.waiter)
			}
		}
		queued = n
		for name := range kinds {
			t.awaitCrowd(holder, name, n)
		}
		t.sleep(ttl / 8) // let the last waiters finish joining
	}
	// A whole TTL contains at least three refreshes of every waiter, however they are spread.
	measure := func() map[string]float64 {
		before := map[string]int64{}
		for what, counter := range counters {
			before[what] = counter()
		}
		start := time.Now()
		t.sleep(holder.ttl)
		perWaiter := map[string]float64{}
		for what, counter := range counters {
			// Adding one makes a cost of zero comparable.
			perWaiter[what] = float64(counter()-before[what]+1) / float64(queued) / time.Since(start).Seconds()
		}
		return perWaiter
	}

	short := max(length/10, 1)
	growTo(short)
	base := measure()
	growTo(length)
	// Joining may cost more than waiting, and may outlast the first measurement. A cost that grows with the queue shows
	// in all of them.
	const measurements = 3
	for i := 1; len(counters) > 0; i++ {
		for what, cost := range measure() {
			t.Logf("%s and second: %.1f among %d waiters, %.1f among %d", what, base[what], short, cost, length)
			if cost <= 1.5*base[what] {
				delete(counters, what)
			} else if i == measurements {
				t.Fatalf("%s grew %.1f times with a queue that is 10 times as long", what, cost/base[what])
			}
		}
	}

	cancel()
	t.Wait()
	for name := range kinds {
		t.awaitCrowd(holder, name, 0)
	}
	t.mustRelease(holder, holds...)
}

// wantCrowdServed calls contend from many goroutines at once, over a link that is as slow as a commit to a replica.
// The same client must keep an unrelated lock meanwhile.
func (t *test) wantCrowdServed(contend func(locks *holdfast.Client) error) {
	t.Helper()
	l := t.link()
	locks := t.publicClientAt(l.url, holdfast.Options{TTL: roomyTTL})
	unrelated := t.lease(locks, "unrelated")
	l.setRoundTrip(5 * time.Millisecond)
	if t.long {
		t.sleep(locks.TTL() / 4) // so that even a fast store has the crowd when the renewal is due
	}

	size := t.withinCapacity(pick(t, 100, 1000))
	var failed failures
	var served atomic.Int64
	for range size {
		t.Go(func() {
			failed.add(contend(locks))
			served.Add(1)
		})
	}
	t.awaitProgress("waiters to be served", size, func() int {
		t.wantValid("to a crowd on another lock", unrelated)
		return int(served.Load())
	})
	t.wantNone(&failed, "waiters failed")
	t.check("Release of the unrelated lock", unrelated.Release())
}

// crowdOnLockIsServed bypasses the client's local queue, so that each waiter is in the store, as if it were a process.
func crowdOnLockIsServed(t *test) {
	var once sync.Once
	var c *client
	t.wantCrowdServed(func(locks *holdfast.Client) error {
		once.Do(func() { c = t.clientOf(borrowed{locks.Store()}, locks.TTL()) })
		h, err := c.acquire(t.ctx, c.request(t.prefix+"job", driver.ExclusiveLimit, true))
		if err != nil {
			return err
		}
		return c.release(t.ctx, h)
	})
}

// borrowed is a store that another client will close.
type borrowed struct{ driver.Store }

func (borrowed) Close() error { return nil }

func crowdOnSemaphoreIsServed(t *test) {
	t.wantCrowdServed(func(locks *holdfast.Client) error {
		work := func(context.Context) error {
			t.sleep(10 * time.Millisecond)
			return nil
		}
		return locks.Do(t.ctx, t.prefix+"api", work, holdfast.Limit(5))
	})
}

// fleetStartsAndCancelsTogether has many clients open the store and join one queue at the same moment, give up at the
// same moment, and join again.
func fleetStartsAndCancelsTogether(t *test) {
	size := t.withinCapacity(pick(t, 32, 128))
	opts := holdfast.Options{TTL: roomyTTL}
	observer := t.client()
	holder := t.publicClientAt(t.URL, opts)
	lease := t.lease(holder, "job")

	fleet := make([]*holdfast.Client, size)
	waiting, cancel := context.WithCancel(t.ctx)
	defer cancel()
	var opened sync.WaitGroup
	var failed failures
	for i := range fleet {
		opened.Go(func() {
			fleet[i] = t.publicClientAt(t.URL, opts)
			t.Go(func() {
				err := fleet[i].Do(waiting, t.prefix+"job", noWork)
				if err == nil {
					err = errors.New("the lock was granted despite a conflicting hold")
				} else if waiting.Err() != nil {
					return
				}
				failed.add(err)
			})
		})
	}
	opened.Wait()
	if t.Failed() {
		return
	}
	t.awaitCrowd(observer, "job", size)
	cancel()
	t.Wait()
	t.check("Release of an unrelated lock", t.lease(holder, "unrelated").Release())

	var served atomic.Int64
	for _, locks := range fleet {
		t.Go(func() {
			failed.add(locks.Do(t.ctx, t.prefix+"job", noWork))
			served.Add(1)
		})
	}
	t.awaitCrowd(observer, "job", size)
	t.wantValid("to a fleet that started and canceled together", lease)
	t.check("Release", lease.Release())
	t.awaitProgress("clients to be served", size, func() int { return int(served.Load()) })
	t.wantNone(&failed, "clients failed")

	for _, locks := range fleet {
		t.Go(func() { _ = locks.Close() }) // one after another would take too long
	}
	t.Wait()
}
