package drivertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

func waitersAreServedInOrder(t *test) {
	clients := []*client{t.client(), t.client(), t.client()}
	holder := t.mustAcquire(clients[0], "job", 1)
	var queue []<-chan *driver.Hold
	for i := range 9 {
		queue = append(queue, t.acquireAsync(t.ctx, clients[i%3], "job", 1))
		t.awaitWaiters(clients[0], "job", i+1)
	}
	if t.has&needList != 0 {
		for i, p := range t.list(clients[0], holder.Name, true)[0].Waiters {
			if p.Label != "client "+clients[i%3].id {
				t.Errorf("List gives %q as number %d of the queue", p.Label, i+1)
			}
		}
	}
	t.mustRelease(clients[0], holder)
	for i, waiting := range queue {
		h := t.awaitGrant(waiting, "the next in the queue")
		t.mustRelease(clients[i%3], h)
	}
	last := t.tryAcquire(clients[0], "job", 1)
	if last == nil {
		t.Fatalf("a waiter that had its turn still stands in the queue")
	}
	t.mustRelease(clients[0], last)
}

// idleClientCanWait has a client that did not use the store for longer than a TTL, and another that waits so long.
func idleClientCanWait(t *test) {
	a, b := t.client(), t.client()
	t.mustRelease(a, t.mustAcquire(a, "job", 1))
	driver.SleepJitter(t.ctx, 5*t.TTL/2) // shortened by up to a half
	h := t.mustAcquire(b, "job", 1)
	waiting := t.acquireAsync(t.ctx, a, "job", 1)
	t.awaitWaiters(b, "job", 1)
	driver.SleepJitter(t.ctx, 5*t.TTL/2) // shortened by up to a half
	t.mustRelease(b, h)
	t.mustRelease(a, t.awaitGrant(waiting, "a client that was silent for longer than a TTL"))
}

func releaseWakesAllReaders(t *test) {
	a, b := t.client(), t.client()
	writer := t.mustAcquire(a, "doc", 1)
	var readers []<-chan *driver.Hold
	for i := range 5 {
		readers = append(readers, t.acquireAsync(t.ctx, b, "doc", -1))
		t.awaitWaiters(a, "doc", i+1)
	}
	t.mustRelease(a, writer)
	var holds []*driver.Hold
	for _, waiting := range readers { // none is released before all have it
		holds = append(holds, t.awaitGrant(waiting, "a reader at the head of the queue"))
	}
	t.mustRelease(b, holds...)
}

// waitersKeepTheirPosition has a holder that takes longer than any waiter's time in the store, and others that
// come and go behind them.
func waitersKeepTheirPosition(t *test) {
	a, b, c := t.client(), t.client(), t.client()
	h := t.mustAcquire(a, "job", 1)
	first := t.acquireAsync(t.ctx, b, "job", 1)
	t.awaitWaiters(a, "job", 1)
	second := t.acquireAsync(t.ctx, c, "job", 1)
	t.awaitWaiters(a, "job", 2)
	for start := time.Now(); time.Since(start) < 5*t.TTL/2; {
		t.acquireAndCancel(a, "job", t.TTL/10)
	}
	t.mustRelease(a, h)
	t.mustRelease(b, t.awaitGrant(first, "the first waiter"))
	t.mustRelease(c, t.awaitGrant(second, "the second waiter"))
}

// canceledWaitersDoNotBlockQueue repeats the waits so often that any time which adds up would show.
func canceledWaitersDoNotBlockQueue(t *test) {
	a, b := t.client(), t.client()
	h := t.mustAcquire(a, "job", 1)
	for range 3 {
		t.Go(func() {
			for range 100 {
				t.acquireAndCancel(b, "job", 5*time.Millisecond)
			}
		})
	}
	t.Wait()
	t.mustRelease(a, h)
	t.mustRelease(a, t.mustAcquire(a, "job", 1))
}

// manyGoroutinesAllAcquire uses the clients that users have, in which goroutines hand a lock on.
func manyGoroutinesAllAcquire(t *test) {
	const clients, goroutines = 2, 500
	count := t.counter()
	for range clients {
		store, err := t.open(t.URL, t.TTL)
		if err != nil {
			t.Fatalf("Open: %v", err)
		}
		locks, err := holdfast.New(store, &holdfast.Options{TTL: t.TTL})
		if err != nil {
			t.Fatalf("%v", err)
		}
		t.addCleanup(func() { _ = locks.Close() })
		for range goroutines {
			t.Go(func() {
				err := locks.Do(t.ctx, t.prefix+"job", func(context.Context) error {
					count.add()
					return nil
				})
				if err != nil {
					t.Errorf("%v", err)
				}
			})
		}
	}
	t.Wait()
	t.wantCount(count, clients*goroutines)
}

// mixedLimitsShareOneQueue compares the holders with the rule at [driver.Request], while contenders of all kinds come,
// go and give up.
func mixedLimitsShareOneQueue(t *test) {
	type contender struct {
		limit   int
		granted <-chan *driver.Hold
		hold    *driver.Hold
		giveUp  context.CancelFunc
	}
	var queue []*contender
	c, limits := t.client(), []int{1, -1, -1, 2, 3}
	if t.has&needSemaphores == 0 {
		limits = limits[:3]
	}
	seen := "" // the steps, for who has to understand a failure
	for step := 0; step < 40 || len(queue) > 0; step++ {
		if step < 40 && (len(queue) < 3 || rand.N(5) < 3) {
			ctx, cancel := context.WithCancel(t.ctx)
			defer cancel()
			limit := limits[rand.N(len(limits))]
			queue = append(queue, &contender{limit: limit, granted: t.acquireAsync(ctx, c, "mixed", limit), giveUp: cancel})
			seen += fmt.Sprintf(" +%d", limit)
		} else {
			i := rand.N(len(queue))
			if p := queue[i]; p.hold != nil {
				t.mustRelease(c, p.hold)
			} else if p.giveUp(); <-p.granted != nil {
				t.Fatalf("#%d was granted too early:%s", i+1, seen)
			}
			queue = slices.Delete(queue, i, i+1)
			seen += fmt.Sprintf(" -#%d", i+1)
		}
		smallest, waiting := len(queue), 0
		for i, p := range queue {
			if p.limit > 0 {
				smallest = min(smallest, p.limit)
			}
			if i < smallest && p.hold == nil {
				p.hold = t.awaitGrant(p.granted, fmt.Sprintf("#%d after%s", i+1, seen))
			}
			if p.hold == nil {
				waiting++
				if len(p.granted) > 0 {
					t.Fatalf("#%d was granted too early:%s", i+1, seen)
				}
			}
		}
		t.awaitWaiters(c, "mixed", waiting) // those who gave up are gone, too
	}
}
