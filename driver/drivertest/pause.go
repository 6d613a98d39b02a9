package drivertest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// pauseWithholdsOnlyGrants checks that a pause stops every kind of grant, shows in listings, and leaves a holder alone.
func pauseWithholdsOnlyGrants(t *test) {
	c := t.client()
	h := t.acquireDetached(c, "held", driver.ExclusiveLimit, longTTL)
	paused, resume := t.pauseGrants(c)

	// These listings come first, because they must not depend on an acquire to discover the pause.
	t.wantPausedListing(paused, "free", 0, 0)
	t.wantPausedListing(paused, "held", 1, 0)

	t.wantPaused("the owner on record", t.attempt(paused, &h.Request)) // its release may have been lost
	t.mustRenew(paused, h)
	rival := paused.request(h.Name, driver.ExclusiveLimit, false)
	if err := t.attempt(paused, rival); !errors.Is(err, driver.ErrHeld) {
		t.Errorf("Acquire of a held lock during the pause = %v, want %v", err, driver.ErrHeld)
	}
	t.mustRelease(paused, h)

	free := t.prefix + "free"
	t.wantPaused("a single attempt", t.attempt(paused, paused.request(free, driver.ExclusiveLimit, false)))
	if t.has&needShared != 0 {
		t.wantPaused("a reader", t.attempt(paused, paused.request(free, driver.SharedLimit, false)))
	}
	t.wantPausedListing(paused, "free", 0, 0)
	waiter := paused.request(free, driver.ExclusiveLimit, true)
	t.wantPaused("a waiter", t.attempt(paused, waiter))
	paused.releaser.Release(&driver.Hold{Request: *waiter}, 0)

	resume()
	t.mustRelease(c, t.mustAcquire(c, "free", driver.ExclusiveLimit))
}

// pauseKeepsQueue releases a lock during a pause. The waiter at the front must learn of the pause instead of getting
// the lock, and all waiters must keep their positions.
func pauseKeepsQueue(t *test) {
	c := t.client()
	h := t.acquireDetached(c, "job", driver.ExclusiveLimit, longTTL)
	first := t.leaveWaiter(c, "job", 1)
	second := t.leaveWaiter(c, "job", 2)
	paused, resume := t.pauseGrants(c)

	waited := make(chan error, 1)
	t.Go(func() { waited <- t.attempt(paused, first) })
	third := t.leaveWaiter(paused, "job", 3) // also gives the first waiter time to block
	if len(waited) > 0 {
		t.Fatalf("a wait for a held lock ended during the pause: %v", <-waited)
	}
	t.mustRelease(paused, h)
	t.wantPaused("the first waiter", <-waited)
	t.wantPaused("the first waiter's retry", t.attempt(paused, first))
	// The lock has no holder, but it is not free for a newcomer either, so a store may give either reason.
	err := t.attempt(paused, paused.request(h.Name, driver.ExclusiveLimit, false))
	if !errors.Is(err, driver.ErrHeld) {
		t.wantPaused("a newcomer", err)
	}

	resume()
	t.wantHeld(c, "job", driver.ExclusiveLimit)
	for _, r := range []*driver.Request{first, second, third} {
		t.mustRelease(c, t.acquireUntracked(c, r))
	}
}

// pausedWaiterIsNoHolder checks how List reports the waiter that would have the lock if there were no pause. It joins
// during the pause, because a store that records no grants, such as MySQL, cannot tell an earlier one from a holder.
func pausedWaiterIsNoHolder(t *test) {
	c := t.client()
	h := t.acquireDetached(c, "job", driver.ExclusiveLimit, longTTL)
	paused, _ := t.pauseGrants(c)
	waiter := paused.request(h.Name, driver.ExclusiveLimit, true)
	waited := make(chan error, 1)
	t.Go(func() { waited <- t.attempt(paused, waiter) })
	t.awaitWaiters(paused, "job", 1)

	t.mustRelease(paused, h)
	t.wantPaused("the waiter", <-waited)
	t.wantPausedListing(paused, "job", 0, 1)
	t.mustRelease(paused, &driver.Hold{Request: *waiter})
}

// pauseGrants starts a pause, and returns a client that is subject to it. That is c itself if the store allows.
func (t *test) pauseGrants(c *client) (paused *client, resume func()) {
	t.Helper()
	url, resume := t.PauseGrants()
	resume = sync.OnceFunc(resume)
	t.addCleanup(resume)
	if url == t.URL {
		return c, resume
	}
	return t.clientAt(url, t.requestTTL), resume
}

// leaveWaiter adds a queue entry at the given position, and returns the request with which any client resumes the wait.
func (t *test) leaveWaiter(c *client, name string, position int) *driver.Request {
	t.Helper()
	r := c.request(t.prefix+name, driver.ExclusiveLimit, true)
	r.TTL = longTTL
	r.Detached = true

	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	wg.Go(func() { _ = acquireDespiteOutage(ctx, c, r) })
	t.awaitWaiters(c, name, position)
	cancel()
	wg.Wait()
	// A canceled request may still be in flight. If it arrived after the entry's release, it would join again.
	t.sleep(50 * time.Millisecond)
	return r
}

// attempt returns the store's answer to r. Unlike acquire, it does not wait for a pause to end.
func (t *test) attempt(c *client, r *driver.Request) error {
	ctx, cancel := context.WithTimeout(t.ctx, t.waitTimeout)
	defer cancel()
	return acquireDespiteOutage(ctx, c, r)
}

// acquireDespiteOutage repeats r until the store answers, which takes a new connection after a failover.
func acquireDespiteOutage(ctx context.Context, c *client, r *driver.Request) error {
	for {
		_, err := c.Acquire(ctx, r)
		if !driver.IsOutage(err) || !retry.SleepJitter(ctx, 20*time.Millisecond) {
			return err
		}
	}
}

func (t *test) wantPaused(who string, err error) {
	t.Helper()
	pause, ok := errors.AsType[*driver.PausedError](err)
	if !ok || pause.Reason == "" || pause.Remaining <= 0 {
		t.Fatalf("%s got %v, want a *PausedError with a reason and the remaining time", who, err)
	}
}

// wantPausedListing checks that a lookup of a lock and a scan for it report its contenders, and then the pause.
func (t *test) wantPausedListing(c *client, name string, holders, waiters int) {
	t.Helper()
	for _, exact := range []bool{true, false} {
		listed, err := t.tryList(c, t.prefix+name, exact)
		if errors.Is(err, driver.ErrUnsupported) && t.has&needList == 0 {
			continue // a store that cannot scan may still have lookups
		}
		t.check("List", err)
		if len(listed) == 0 || slices.IndexFunc(listed, isPause) != len(listed)-1 {
			t.Fatalf("List(%q, %t) = %+v, want the pause at the end", name, exact, listed)
		}
		if holders+waiters == 0 && len(listed) > 1 {
			t.Errorf("List(%q, %t) = %+v, want only the pause", name, exact, listed)
		}
		if lock := listed[0]; len(lock.Holders) != holders || len(lock.Waiters) != waiters {
			t.Errorf("List(%q, %t) = %+v, want %d holders and %d waiters", name, exact, listed, holders, waiters)
		}
	}
}

func isPause(info driver.LockInfo) bool { return info.Pause != nil }
