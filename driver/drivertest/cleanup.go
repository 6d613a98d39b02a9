package drivertest

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// cancelled asks for a name with a ctx that ends after d, and gives up whatever comes of it.
func (t *test) cancelled(c *client, name string, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.ctx, d)
	defer cancel()
	h, err := c.acquire(ctx, c.request(t.names+name, 1, true))
	switch {
	case err == nil:
		t.free(c, h)
	case !errors.Is(err, driver.ErrHeld) && !errors.Is(err, driver.ErrUnavailable):
		t.Errorf("a cancelled acquire: %v, want %v or %v", err, driver.ErrHeld, driver.ErrUnavailable)
	}
}

// cancelledAcquireLeavesNothing cancels requests for a free name while they are on their way.
func cancelledAcquireLeavesNothing(t *test) {
	a, b := t.client(), t.client()
	for range 100 {
		t.cancelled(a, "job", rand.N(time.Millisecond))
	}
	t.free(b, t.take(b, "job", 1))
}

// waitCancelledAtTheReleaseLeavesNothing ends a wait when the holder goes, give or take a little.
func waitCancelledAtTheReleaseLeavesNothing(t *test) {
	a, b, c := t.client(), t.client(), t.client()
	slow := 0
	for range 60 {
		h := t.take(a, "job", 1)
		done := make(chan struct{})
		t.Go(func() {
			defer close(done)
			t.cancelled(b, "job", 4*time.Millisecond+rand.N(2*time.Millisecond))
		})
		driver.SleepJitter(t.ctx, 6*time.Millisecond)
		t.free(a, h)
		<-done
		begin := time.Now()
		t.free(c, t.take(c, "job", 1))
		if took := time.Since(begin); took > t.TTL/4 {
			slow++
			if slow > 10 {
				t.Fatalf("again and again the next waits after a cancelled wait, now %v", took)
			}
		}
	}
}

func refusedTryLeavesNothing(t *test) {
	a, b := t.client(), t.client()
	h := t.take(a, "job", 1)
	for range 100 {
		t.refused(b, "job", 1)
	}
	t.free(a, h)
	next := t.try(a, "job", 1)
	if next == nil {
		t.Fatalf("a try that was refused left something that holds the name or waits for it")
	}
	t.free(a, next)
}

func listTellsWhoHolds(t *test) {
	c := t.client()
	var holds []*driver.Hold
	for _, name := range []string{"a", "a/b", "ab", "b"} {
		r := c.request(t.names+name, 1, false)
		r.Label = `it's "me": ` + name + ` \ ` + "\u6f22 {x} 1 2"
		h, err := c.acquire(t.ctx, r)
		if err != nil {
			t.Fatalf("%v", err)
		}
		holds = append(holds, h)
	}
	all := t.records(c, t.names+"a", false)
	slices.SortFunc(all, func(a, b driver.LockInfo) int { return len(a.Name) - len(b.Name) })
	if len(all) != 3 || all[0].Name != holds[0].Name {
		t.Errorf("List of a prefix: %+v", all)
	}
	one := t.records(c, holds[0].Name, true)
	if len(one) != 1 || one[0].Name != holds[0].Name || len(one[0].Holders) != 1 {
		t.Fatalf("List of a name: %+v", one)
	}
	p := one[0].Holders[0]
	if p.Label != holds[0].Label || p.Owner != holds[0].Owner || p.Limit != 1 || p.Token != holds[0].Token {
		t.Errorf("List gives %+v of %+v", p, holds[0])
	}
	t.free(c, holds...)
	if left := t.records(c, t.names, false); len(left) > 0 {
		t.Errorf("List after the release: %+v", left)
	}
}

// lostAnswerIsAskedForAgain cuts requests at any moment, and asks again with the same owner.
func lostAnswerIsAskedForAgain(t *test) {
	c := t.client()
	for range 50 {
		r := c.request(t.names+random(8), 1, false)
		ctx, cancel := context.WithTimeout(t.ctx, rand.N(time.Millisecond))
		first, _ := c.Acquire(ctx, r)
		cancel()
		h, err := t.ask(c, r)
		if err != nil || first != nil && first.Token != h.Token {
			t.Fatalf("asked again: %+v, %v, and before: %+v", h, err, first)
		}
		t.free(c, h)
		c.undo.Release(h, 0) // the first request may arrive as late as this
	}
}

// thousandsOfNamesAreHeld renews them all in batches, of which one has been released.
func thousandsOfNamesAreHeld(t *test) {
	const goroutines, each = 64, 156
	c, err := newClient(t.open, t.URL, 15*t.TTL)
	if err != nil {
		t.Fatalf("Open: %v", err)
	}
	t.atEnd(func() { t.close(c) })
	parts := make([][]*driver.Hold, goroutines)
	begin := time.Now()
	for i := range parts {
		t.Go(func() {
			for len(parts[i]) < each && time.Since(begin) < 2*t.TTL { // a slow store has fewer
				parts[i] = append(parts[i], t.take(c, random(20), 1))
			}
		})
	}
	t.Wait()
	holds := slices.Concat(parts...)
	t.free(c, parts[0][0])
	for batch := range slices.Chunk(holds, c.Info().MaxRenewBatch) {
		for i, err := range c.Renew(t.ctx, batch) {
			if errors.Is(err, driver.ErrLost) != (batch[i] == holds[0]) {
				t.Fatalf("renewal of %d holds, %q: %v", len(batch), batch[i].Name, err)
			}
		}
	}
	if t.has&list != 0 {
		if n := len(t.records(c, t.names, false)); n != len(holds)-1 {
			t.Errorf("List gives %d of %d names", n, len(holds)-1)
		}
	}
	parts[0] = parts[0][1:]
	for _, part := range parts {
		t.Go(func() { t.free(c, part...) })
	}
	t.Wait()
}

func closedClientLeavesNoGoroutine(t *test) {
	const clients = 20
	other := t.client()
	h := t.take(other, "b", 1)
	before := runtime.NumGoroutine()
	for range clients {
		c := t.client()
		t.free(c, t.take(c, "a", 1))
		t.cancelled(c, "b", 20*time.Millisecond)
		t.close(c)
	}
	t.free(other, h) // a wait in the kernel ends only now
	t.poll("the goroutines of closed clients are gone", func() bool {
		return runtime.NumGoroutine() < before+clients/2
	})
}
