package drivertest

import (
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// withAndWithoutWaiter runs f on two locks at once, because stores often represent a contended lock differently. f
// calls contend while it holds the named lock. For one of the two, that adds a waiter, which leaves when it is granted
// the lock.
func (t *test) withAndWithoutWaiter(f func(name string, contend func())) {
	c := t.client()
	t.Go(func() { f("alone", func() {}) })
	t.Go(func() {
		f("contended", func() {
			granted := t.acquireAsync(t.ctx, c, "contended", 1)
			t.Go(func() { t.mustRelease(c, t.awaitGrant(granted, "the waiter")) })
			t.awaitWaiters(c, "contended", 1)
		})
	})
	t.Wait()
}

func duplicateReleaseIsHarmless(t *test) {
	a, b := t.client(), t.client()
	t.withAndWithoutWaiter(func(name string, contend func()) {
		old := t.mustAcquire(a, name, 1)
		t.mustRelease(a, old)
		t.wantLost("second Release", a.Release(t.ctx, old, 0))
		next := t.mustAcquire(b, name, 1)
		contend()
		t.wantLost("Release after the next grant", a.Release(t.ctx, old, 0))
		t.wantLost("Renew after the next grant", a.renew(t.ctx, old))
		t.wantHeld(a, name, 1)
		t.mustRelease(b, next)
	})
}

func onlyOwnerRenewsOrReleases(t *test) {
	a, b := t.client(), t.client()
	t.withAndWithoutWaiter(func(name string, contend func()) {
		h := t.mustAcquire(a, name, 1)
		contend()
		own := h.Owner
		for _, owner := range []string{own[:31], own[:16], own + "0", own[:31] + "*", random(16) + random(16), ""} {
			other := &driver.Hold{Request: h.Request, Token: h.Token, ValidFrom: h.ValidFrom}
			other.Owner = owner
			if b.Release(t.ctx, other, 0) == nil {
				t.Errorf("%q released the hold of %q", owner, h.Owner)
			}
			if b.renew(t.ctx, other) == nil {
				t.Errorf("%q renewed the hold of %q", owner, h.Owner)
			}
		}
		t.wantHeld(b, name, 1)
		t.mustRelease(a, h)
	})
}

func holderDetectsForcedRelease(t *test) {
	a, b := t.client(), t.client()
	t.withAndWithoutWaiter(func(name string, contend func()) {
		h := t.mustAcquire(a, name, 1)
		contend()
		t.mustBreak(b, forced(h))
		t.wantLost("Renew after a forced release", a.renew(t.ctx, h))
		next := t.mustAcquire(b, name, 1)
		t.wantLost("Release after a forced release", a.Release(t.ctx, h, 0))
		t.wantHeld(a, name, 1)
		t.mustRelease(b, next)
	})
}

// breakRemovesOnlyItsTarget breaks owners that do not exist, and then one of two readers.
func breakRemovesOnlyItsTarget(t *test) {
	a, operator := t.client(), t.client()
	t.withAndWithoutWaiter(func(name string, contend func()) {
		previous := t.mustAcquire(a, name, 1)
		t.mustRelease(a, previous)
		h := t.mustAcquire(a, name, 1)
		contend()
		for _, owner := range []string{previous.Owner, h.Owner[:driver.OwnerLen-1] + "_"} {
			// A store that combines others cannot rule an owner out while one of them is down.
			err := operator.Break(t.ctx, &driver.BreakRequest{Name: h.Name, Owner: owner, Limit: h.Limit})
			if !errors.Is(err, driver.ErrUnavailable) {
				t.wantLost("Break of an owner that is not the holder", err)
			}
		}
		t.mustRelease(a, h)
	})
	if t.has&needShared != 0 {
		target := t.mustAcquire(a, "doc", driver.SharedLimit)
		other := t.mustAcquire(a, "doc", driver.SharedLimit)
		t.mustBreak(operator, forced(target))
		t.wantLost("Renew of the broken reader", a.renew(t.ctx, target))
		t.wantLost("Release of the broken reader", a.release(t.ctx, target))
		t.mustRelease(a, other)
	}
}

// breakIsRejected checks that a store without Info.Break reports that and leaves the hold alone.
func breakIsRejected(t *test) {
	c := t.client()
	h := t.mustAcquire(c, "job", 1)
	if err := c.Break(t.ctx, forced(h)); !errors.Is(err, driver.ErrUnsupported) {
		t.Errorf("Break = %v, want %v", err, driver.ErrUnsupported)
	}
	t.mustRelease(c, h)
}

// tokensFitInt64 checks the tokens that applications see, which have more bits than the store's.
func tokensFitInt64(t *test) {
	lease := t.lease(t.publicClient(), "job")
	if token := lease.Token(); token == 0 || token > math.MaxInt64 {
		t.Errorf("token %d, want a positive int64", token)
	}
	t.check("Release", lease.Release())
}

func tokensIncrease(t *test) {
	a, b := t.client(), t.client()
	var last uint64
	check := func(h *driver.Hold, after string) {
		if h.Token <= last || h.Token > driver.MaxToken {
			t.Errorf("token %d after %s, want more than %d and at most driver.MaxToken", h.Token, after, last)
		}
		last = h.Token
	}
	for range 5 {
		for _, c := range []*client{a, b} {
			h := t.mustAcquire(c, "job", 1)
			check(h, "a release")
			t.mustRelease(c, h)
		}
	}
	if t.has&needBreak != 0 {
		h := t.mustAcquire(a, "job", 1)
		check(h, "a release")
		t.mustBreak(b, forced(h))
	}
	if t.has&needExpiry != 0 {
		check(t.mustAcquire(a, "job", 1), "a forced release")
		t.close(a)
	}
	h := t.mustAcquire(b, "job", 1)
	check(h, "an expiry")
	t.mustRelease(b, h)
}

// forced returns the part of h that is available to a forced release.
func forced(h *driver.Hold) *driver.BreakRequest {
	return &driver.BreakRequest{Name: h.Name, Owner: h.Owner, Limit: h.Limit}
}

// mustBreak forcibly removes a contender, retrying while the store is unavailable.
func (t *test) mustBreak(c *client, r *driver.BreakRequest) {
	t.Helper()
	err := c.Break(t.ctx, r)
	for errors.Is(err, driver.ErrUnavailable) && retry.SleepJitter(t.ctx, 20*time.Millisecond) {
		err = c.Break(t.ctx, r)
		if errors.Is(err, driver.ErrLost) {
			return // an earlier attempt succeeded, but its response was lost
		}
	}
	t.check("Break "+r.Name, err)
}

// ownerCanHoldTwoLocks checks that holds are identified by owner and name together.
func ownerCanHoldTwoLocks(t *test) {
	a, b := t.client(), t.client()
	t.withAndWithoutWaiter(func(name string, contend func()) {
		other := name + "/other"
		first := t.mustAcquire(a, other, 1)
		r := a.request(t.prefix+name, 1, false)
		r.Owner = first.Owner
		second, err := a.acquire(t.ctx, r)
		t.check("Acquire of a second lock by the same owner", err)
		contend()
		t.mustRelease(a, first)
		next := t.mustAcquire(b, other, 1)
		t.wantLost("Renew of the released lock", a.renew(t.ctx, first))
		if a.Info().MaxRenewBatch > 1 {
			errs := a.Renew(t.ctx, []*driver.Hold{first, second})
			t.wantLost("Renew of the released lock in a batch with the held one", errs[0])
		}
		t.wantHeld(b, name, 1)
		t.mustRelease(a, second)
		t.mustRelease(b, next)
	})
}

// renewalDoesNotUndoRelease releases a hold while renewals are in flight. The last round has a waiter.
func renewalDoesNotUndoRelease(t *test) {
	a, b := t.client(), t.client()
	releaseDuringRenewals := func(h *driver.Hold) {
		var released atomic.Bool
		done := make(chan struct{})
		t.Go(func() {
			defer close(done)
			for !released.Load() {
				if a.renew(t.ctx, h) != nil {
					return
				}
			}
		})
		retry.SleepJitter(t.ctx, time.Millisecond)
		t.mustRelease(a, h)
		released.Store(true)
		<-done
	}
	for range pick(t, 20, 50) {
		releaseDuringRenewals(t.mustAcquire(a, "job", 1))
		next := t.tryAcquire(b, "job", 1)
		if next == nil {
			t.Fatalf("a renewal revived a released hold")
		}
		t.mustRelease(b, next)
	}

	h := t.mustAcquire(a, "job", 1)
	waiting := t.acquireAsync(t.ctx, b, "job", 1)
	t.awaitWaiters(a, "job", 1)
	releaseDuringRenewals(h)
	next := t.awaitGrant(waiting, "the waiter")
	t.wantLost("Renew after the hand-off", a.renew(t.ctx, h))
	t.mustRelease(b, next)
}
