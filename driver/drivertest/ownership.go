package drivertest

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

func duplicateReleaseIsHarmless(t *test) {
	a, b := t.client(), t.client()
	old := t.mustAcquire(a, "job", 1)
	t.mustRelease(a, old)
	t.wantLost("second Release", a.Release(t.ctx, old, 0))
	next := t.mustAcquire(b, "job", 1)
	t.wantLost("Release after the next grant", a.Release(t.ctx, old, 0))
	t.wantLost("Renew after the next grant", a.renew(t.ctx, old))
	t.wantHeld(a, "job", 1)
	t.mustRelease(b, next)
}

func onlyOwnerRenewsOrReleases(t *test) {
	a, b := t.client(), t.client()
	h := t.mustAcquire(a, "job", 1)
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
	t.wantHeld(b, "job", 1)
	t.mustRelease(a, h)
}

func holderDetectsForcedRelease(t *test) {
	a, b := t.client(), t.client()
	h := t.mustAcquire(a, "job", 1)
	waiting := t.acquireAsync(t.ctx, b, "job", 1)
	t.awaitWaiters(b, "job", 1)
	t.mustBreak(b, forced(h))
	t.wantLost("Renew after a forced release", a.renew(t.ctx, h))
	next := t.awaitGrant(waiting, "the waiter")
	t.wantLost("Release after a forced release", a.Release(t.ctx, h, 0))
	t.wantHeld(a, "job", 1)
	t.mustRelease(b, next)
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
	for errors.Is(err, driver.ErrUnavailable) && driver.SleepJitter(t.ctx, 20*time.Millisecond) {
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
	first := t.mustAcquire(a, "first", 1)
	r := a.request(t.prefix+"second", 1, false)
	r.Owner = first.Owner
	second, err := a.acquire(t.ctx, r)
	if err != nil {
		t.Fatalf("Acquire of a second lock by the same owner: %v", err)
	}
	t.mustRelease(a, first)
	next := t.mustAcquire(b, "first", 1)
	t.wantLost("Renew of the released lock", a.renew(t.ctx, first))
	if a.Info().MaxRenewBatch > 1 {
		errs := a.Renew(t.ctx, []*driver.Hold{first, second})
		t.wantLost("Renew of the released lock in a batch with the held one", errs[0])
	}
	t.wantHeld(b, "second", 1)
	t.mustRelease(a, second)
	t.mustRelease(b, next)
}

// renewalDoesNotUndoRelease releases a hold while renewals are in flight.
func renewalDoesNotUndoRelease(t *test) {
	a, b := t.client(), t.client()
	for range 50 {
		h := t.mustAcquire(a, "job", 1)
		var released atomic.Bool
		done := make(chan struct{})
		t.Go(func() {
			defer close(done)
			for !released.Load() && a.renew(t.ctx, h) == nil {
			}
		})
		driver.SleepJitter(t.ctx, time.Millisecond)
		t.mustRelease(a, h)
		released.Store(true)
		<-done
		next := t.tryAcquire(b, "job", 1)
		if next == nil {
			t.Fatalf("a renewal revived a released hold")
		}
		t.mustRelease(b, next)
	}
}
