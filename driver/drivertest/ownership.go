package drivertest

import (
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

func repeatedReleaseHarmsNobody(t *test) {
	a, b := t.client(), t.client()
	old := t.take(a, "job", 1)
	t.free(a, old)
	t.lost("a second release", a.Release(t.ctx, old, 0))
	next := t.take(b, "job", 1)
	t.lost("a release after the next has the name", a.Release(t.ctx, old, 0))
	t.lost("a renewal after the next has the name", a.prove(t.ctx, old))
	t.refused(a, "job", 1)
	t.free(b, next)
}

func onlyTheExactOwnerRenewsOrReleases(t *test) {
	a, b := t.client(), t.client()
	h := t.take(a, "job", 1)
	own := h.Owner
	for _, owner := range []string{own[:31], own[:16], own + "0", own[:31] + "*", random(16) + random(16), ""} {
		other := &driver.Hold{Request: h.Request, Token: h.Token, ValidFrom: h.ValidFrom}
		other.Owner = owner
		if b.Release(t.ctx, other, 0) == nil {
			t.Errorf("%q released the hold of %q", owner, h.Owner)
		}
		if b.prove(t.ctx, other) == nil {
			t.Errorf("%q renewed the hold of %q", owner, h.Owner)
		}
	}
	t.refused(b, "job", 1)
	t.free(a, h)
}

func holderIsToldOfABreak(t *test) {
	a, b := t.client(), t.client()
	h := t.take(a, "job", 1)
	waiting := t.wait(t.ctx, b, "job", 1)
	t.queued(b, "job", 1)
	t.free(b, byHand(h))
	t.lost("renewal of a lock that was freed by hand", a.prove(t.ctx, h))
	next := t.receive(waiting, "the waiter behind a lock that was freed by hand")
	t.lost("release of a lock that was freed by hand", a.Release(t.ctx, h, 0))
	t.refused(a, "job", 1)
	t.free(b, next)
}

func tokensGrow(t *test) {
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
			h := t.take(c, "job", 1)
			check(h, "a release")
			t.free(c, h)
		}
	}
	if t.has&breaks != 0 {
		h := t.take(a, "job", 1)
		check(h, "a release")
		t.free(b, byHand(h))
	}
	if t.has&leases != 0 {
		check(t.take(a, "job", 1), "a break")
		t.close(a)
	}
	h := t.take(b, "job", 1)
	check(h, "a lease that ran out")
	t.free(b, h)
}

// byHand is what somebody who frees a lock knows of it.
func byHand(h *driver.Hold) *driver.Hold {
	return &driver.Hold{Request: driver.Request{Name: h.Name, Owner: h.Owner, Limit: h.Limit}}
}

// ownerMayHaveTwoNames has one owner in two names, as a caller of the daemon can bring about.
func ownerMayHaveTwoNames(t *test) {
	a, b := t.client(), t.client()
	first := t.take(a, "first", 1)
	r := a.request(t.names+"second", 1, false)
	r.Owner = first.Owner
	second, err := a.acquire(t.ctx, r)
	if err != nil {
		t.Fatalf("an owner got only one of two names: %v", err)
	}
	t.free(a, first)
	next := t.take(b, "first", 1)
	t.lost("renewal of a lock whose owner has another", a.prove(t.ctx, first))
	if a.Info().MaxRenewBatch > 1 {
		errs := a.Renew(t.ctx, []*driver.Hold{first, second})
		t.lost("renewal of a lock together with another of its owner", errs[0])
	}
	t.refused(b, "second", 1)
	t.free(a, second)
	t.free(b, next)
}

// handleMovesToAnotherClient takes over a hold whose first client is gone.
func handleMovesToAnotherClient(t *test) {
	a, b, c := t.client(), t.client(), t.client()
	h := t.take(a, "job", 1)
	moved := &driver.Hold{Request: h.Request, Token: h.Token}
	t.close(a)
	proved := driver.Now()
	if err := b.prove(t.ctx, moved); err != nil {
		t.Fatalf("renewal of a handle: %v", err)
	}
	b.keep(moved, proved)
	for begin := time.Now(); time.Since(begin) < 2*t.TTL; driver.SleepJitter(t.ctx, t.TTL/8) {
		t.refused(c, "job", 1)
	}
	t.free(b, moved)
}

// holdLastsAsLongAsItIsTrusted has a holder that dies at once.
func holdLastsAsLongAsItIsTrusted(t *test) {
	a, b := t.client(), t.client()
	h := t.take(a, "job", 1)
	trusted := a.trusted(h)
	t.close(a)
	next := t.take(b, "job", 1)
	if early := trusted.Sub(driver.Now()); early > 0 {
		t.Errorf("granted to another %v before the holder stopped trusting it", early)
	}
	t.free(b, next)
}

// adoptedHoldKeepsItsTTL has a hold that is renewed together with others of a shorter TTL.
func adoptedHoldKeepsItsTTL(t *test) {
	a, b, c := t.client(), t.client(), t.client()
	h := t.take(a, "job", 1)
	moved := &driver.Hold{Request: h.Request, Token: h.Token}
	moved.Request.TTL = 3 * t.TTL
	t.close(a)
	for range 5 {
		t.take(b, random(10), 1)
	}
	b.keep(moved, 0)
	b.renew()
	trusted := b.trusted(moved)
	t.close(b)
	next := t.take(c, "job", 1)
	if early := trusted.Sub(driver.Now()); early > 0 {
		t.Errorf("granted to another %v before the one who adopted it stopped trusting it", early)
	}
	t.free(c, next)
}

// releaseStopsRenewals releases while renewals are on their way. None may bring the hold back.
func releaseStopsRenewals(t *test) {
	a, b := t.client(), t.client()
	for range 50 {
		h := t.take(a, "job", 1)
		var released atomic.Bool
		done := make(chan struct{})
		t.Go(func() {
			defer close(done)
			for !released.Load() && a.prove(t.ctx, h) == nil {
			}
		})
		driver.SleepJitter(t.ctx, time.Millisecond)
		t.free(a, h)
		released.Store(true)
		<-done
		next := t.try(b, "job", 1)
		if next == nil {
			t.Fatalf("a renewal brought a released hold back")
		}
		t.free(b, next)
	}
}
