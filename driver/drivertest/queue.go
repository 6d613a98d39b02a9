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
	holder := t.take(clients[0], "job", 1)
	var line []<-chan *driver.Hold
	for i := range 9 {
		line = append(line, t.wait(t.ctx, clients[i%3], "job", 1))
		t.queued(clients[0], "job", i+1)
	}
	if t.has&list != 0 {
		for i, p := range t.records(clients[0], holder.Name, true)[0].Waiters {
			if p.Label != "client "+clients[i%3].id {
				t.Errorf("List gives %q as number %d of the queue", p.Label, i+1)
			}
		}
	}
	t.free(clients[0], holder)
	for i, waiting := range line {
		h := t.receive(waiting, "the next in the queue")
		t.free(clients[i%3], h)
	}
	last := t.try(clients[0], "job", 1)
	if last == nil {
		t.Fatalf("a waiter that had its turn still stands in the queue")
	}
	t.free(clients[0], last)
}

// silentClientCanWait has a client that did not use the store for longer than a TTL, and another that waits so long.
func silentClientCanWait(t *test) {
	a, b := t.client(), t.client()
	t.free(a, t.take(a, "job", 1))
	driver.SleepJitter(t.ctx, 5*t.TTL/2) // shortened by up to a half
	h := t.take(b, "job", 1)
	waiting := t.wait(t.ctx, a, "job", 1)
	t.queued(b, "job", 1)
	driver.SleepJitter(t.ctx, 5*t.TTL/2) // shortened by up to a half
	t.free(b, h)
	t.free(a, t.receive(waiting, "a client that was silent for longer than a TTL"))
}

func releaseWakesAllReadersAtTheHead(t *test) {
	a, b := t.client(), t.client()
	writer := t.take(a, "doc", 1)
	var readers []<-chan *driver.Hold
	for i := range 5 {
		readers = append(readers, t.wait(t.ctx, b, "doc", -1))
		t.queued(a, "doc", i+1)
	}
	t.free(a, writer)
	var holds []*driver.Hold
	for _, waiting := range readers { // none is released before all have it
		holds = append(holds, t.receive(waiting, "a reader at the head of the queue"))
	}
	t.free(b, holds...)
}

// liveWaitersKeepTheirPlace has a holder that takes longer than any waiter's time in the store, and others that
// come and go behind them.
func liveWaitersKeepTheirPlace(t *test) {
	a, b, c := t.client(), t.client(), t.client()
	h := t.take(a, "job", 1)
	first := t.wait(t.ctx, b, "job", 1)
	t.queued(a, "job", 1)
	second := t.wait(t.ctx, c, "job", 1)
	t.queued(a, "job", 2)
	for begin := time.Now(); time.Since(begin) < 5*t.TTL/2; {
		t.cancelled(a, "job", t.TTL/10)
	}
	t.free(a, h)
	t.free(b, t.receive(first, "the first waiter"))
	t.free(c, t.receive(second, "the second waiter"))
}

// waitersThatGiveUpOftenAreForgotten repeats the waits so often that any time which adds up would show.
func waitersThatGiveUpOftenAreForgotten(t *test) {
	a, b := t.client(), t.client()
	h := t.take(a, "job", 1)
	for range 3 {
		t.Go(func() {
			for range 100 {
				t.cancelled(b, "job", 5*time.Millisecond)
			}
		})
	}
	t.Wait()
	t.free(a, h)
	t.free(a, t.take(a, "job", 1))
}

// manyGoroutinesAllGetTheirTurn uses the clients that users have, in which goroutines hand a lock on.
func manyGoroutinesAllGetTheirTurn(t *test) {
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
		t.atEnd(func() { _ = locks.Close() })
		for range goroutines {
			t.Go(func() {
				err := locks.Do(t.ctx, t.names+"job", func(context.Context) error {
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
	t.counted(count, clients*goroutines)
}

// limitsAreKeptInOneLine compares the holders with the rule at [driver.Request], while parties of all kinds come,
// go and give up.
func limitsAreKeptInOneLine(t *test) {
	type party struct {
		limit   int
		granted <-chan *driver.Hold
		hold    *driver.Hold
		giveUp  context.CancelFunc
	}
	var line []*party
	c, limits := t.client(), []int{1, -1, -1, 2, 3}
	if t.has&semaphores == 0 {
		limits = limits[:3]
	}
	seen := "" // the steps, for who has to understand a failure
	for step := 0; step < 40 || len(line) > 0; step++ {
		if step < 40 && (len(line) < 3 || rand.N(5) < 3) {
			ctx, cancel := context.WithCancel(t.ctx)
			defer cancel()
			limit := limits[rand.N(len(limits))]
			line = append(line, &party{limit: limit, granted: t.wait(ctx, c, "mixed", limit), giveUp: cancel})
			seen += fmt.Sprintf(" +%d", limit)
		} else {
			i := rand.N(len(line))
			if p := line[i]; p.hold != nil {
				t.free(c, p.hold)
			} else if p.giveUp(); <-p.granted != nil {
				t.Fatalf("#%d was granted too early:%s", i+1, seen)
			}
			line = slices.Delete(line, i, i+1)
			seen += fmt.Sprintf(" -#%d", i+1)
		}
		smallest, waiting := len(line), 0
		for i, p := range line {
			if p.limit > 0 {
				smallest = min(smallest, p.limit)
			}
			if i < smallest && p.hold == nil {
				p.hold = t.receive(p.granted, fmt.Sprintf("#%d after%s", i+1, seen))
			}
			if p.hold == nil {
				waiting++
				if len(p.granted) > 0 {
					t.Fatalf("#%d was granted too early:%s", i+1, seen)
				}
			}
		}
		t.queued(c, "mixed", waiting) // those who gave up are gone, too
	}
}
