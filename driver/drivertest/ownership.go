package drivertest

import (
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

func duplicateReleaseIsHarmless(t *test) {
	a, b := t.client(), t.client()
	old := t.mustAcquire(a, "job", 1)
	t.mustRelease(a, old)
	t.wantLost("a second release", a.Release(t.ctx, old, 0))
	next := t.mustAcquire(b, "job", 1)
	t.wantLost("a release after the next has the name", a.Release(t.ctx, old, 0))
	t.wantLost("a renewal after the next has the name", a.renew(t.ctx, old))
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
	t.mustRelease(b, forced(h))
	t.wantLost("renewal of a lock that was freed by hand", a.renew(t.ctx, h))
	next := t.awaitGrant(waiting, "the waiter behind a lock that was freed by hand")
	t.wantLost("release of a lock that was freed by hand", a.Release(t.ctx, h, 0))
	t.wantHeld(a, "job", 1)
	t.mustRelease(b, next)
}

func tokensIncrease(t *test) {
	a, b := t.client(), t.client()
	var last uint64
	check := func(h *driver.Hold, after string) {
		if h.Token <= last {
			t.Errorf("token %d after %s, which had %d", h.Token, after, last)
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
		t.mustRelease(b, forced(h))
	}
	if t.has&needExpiry != 0 {
		check(t.mustAcquire(a, "job", 1), "a break")
		t.close(a)
	}
	h := t.mustAcquire(b, "job", 1)
	check(h, "a lease that ran out")
	t.mustRelease(b, h)
}

// forced is what somebody who frees a lock knows of it.
func forced(h *driver.Hold) *driver.Hold {
	return &driver.Hold{Request: driver.Request{Name: h.Name, Owner: h.Owner, Limit: h.Limit}}
}

// ownerCanHoldTwoLocks has one owner in two names, as a caller of the daemon can bring about.
func ownerCanHoldTwoLocks(t *test) {
	a, b := t.client(), t.client()
	first := t.mustAcquire(a, "first", 1)
	r := a.request(t.prefix+"second", 1, false)
	r.Owner = first.Owner
	second, err := a.acquire(t.ctx, r)
	if err != nil {
		t.Fatalf("an owner got only one of two names: %v", err)
	}
	t.mustRelease(a, first)
	next := t.mustAcquire(b, "first", 1)
	t.wantLost("renewal of a lock whose owner has another", a.renew(t.ctx, first))
	if a.Info().MaxRenewBatch > 1 {
		errs := a.Renew(t.ctx, []*driver.Hold{first, second})
		t.wantLost("renewal of a lock together with another of its owner", errs[0])
	}
	t.wantHeld(b, "second", 1)
	t.mustRelease(a, second)
	t.mustRelease(b, next)
}

// detachedHoldMovesToAnotherClient takes over a hold whose first client is gone.
func detachedHoldMovesToAnotherClient(t *test) {
	a, b, c := t.client(), t.client(), t.client()
	h := t.mustAcquire(a, "job", 1)
	moved := &driver.Hold{Request: h.Request, Token: h.Token}
	t.close(a)
	confirmed := driver.Now()
	if err := b.renew(t.ctx, moved); err != nil {
		t.Fatalf("renewal of a handle: %v", err)
	}
	b.track(moved, confirmed)
	for start := time.Now(); time.Since(start) < 2*t.TTL; driver.SleepJitter(t.ctx, t.TTL/8) {
		t.wantHeld(c, "job", 1)
	}
	t.mustRelease(b, moved)
}

// holdOutlastsDeadline has a holder that dies at once.
func holdOutlastsDeadline(t *test) {
	a, b := t.client(), t.client()
	h := t.mustAcquire(a, "job", 1)
	trusted := a.deadline(h)
	t.close(a)
	next := t.mustAcquire(b, "job", 1)
	if early := trusted.Sub(driver.Now()); early > 0 {
		t.Errorf("granted to another %v before the holder stopped trusting it", early)
	}
	t.mustRelease(b, next)
}

// adoptedHoldKeepsItsTTL has a hold that is renewed together with others of a shorter TTL.
func adoptedHoldKeepsItsTTL(t *test) {
	a, b, c := t.client(), t.client(), t.client()
	h := t.mustAcquire(a, "job", 1)
	moved := &driver.Hold{Request: h.Request, Token: h.Token}
	moved.Request.TTL = 3 * t.TTL
	t.close(a)
	for range 5 {
		t.mustAcquire(b, random(10), 1)
	}
	b.track(moved, 0)
	b.renewAll()
	trusted := b.deadline(moved)
	t.close(b)
	next := t.mustAcquire(c, "job", 1)
	if early := trusted.Sub(driver.Now()); early > 0 {
		t.Errorf("granted to another %v before the one who adopted it stopped trusting it", early)
	}
	t.mustRelease(c, next)
}

// renewalDoesNotUndoRelease releases while renewals are on their way. None may bring the hold back.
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
			t.Fatalf("a renewal brought a released hold back")
		}
		t.mustRelease(b, next)
	}
}
