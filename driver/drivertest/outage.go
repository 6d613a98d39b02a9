package drivertest

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// clientsSurviveServerPause stops the store for longer than the TTL, under a holder and a waiter.
func clientsSurviveServerPause(t *test) {
	a, b := t.client(), t.client()
	h := t.mustAcquire(a, "job", 1)
	waiting := t.acquireAsync(t.ctx, b, "job", 1)
	t.awaitWaiters(a, "job", 1)
	resume := sync.OnceFunc(t.Pause())
	t.addCleanup(resume)

	start := time.Now()
	r := a.request(t.prefix+"free", 1, true)
	ctx, cancel := context.WithTimeout(t.ctx, t.waitTimeout)
	defer cancel()
	if _, err := a.Acquire(ctx, r); !errors.Is(err, driver.ErrUnavailable) || errors.Is(err, driver.ErrHeld) {
		t.Errorf("acquire while the store stands still: %v, want %v", err, driver.ErrUnavailable)
	}
	if took := time.Since(start); took > 2*t.TTL {
		t.Errorf("a store that stands still was noticed after %v, want a third of %v", took, t.TTL)
	}
	ctx, cancel = context.WithTimeout(t.ctx, 10*time.Millisecond)
	defer cancel()
	start = time.Now()
	if _, err := a.Acquire(ctx, r); !errors.Is(err, driver.ErrUnavailable) || time.Since(start) > t.TTL {
		t.Errorf("acquire with a ctx of 10 ms while the store stands still: %v after %v", err, time.Since(start))
	}
	a.releaser.Release(&driver.Hold{Request: *r}, 0)
	t.eventually("the holder's time is over", func() bool { return a.deadline(h) < driver.Now() })

	resume()
	if err := a.release(t.ctx, h); err != nil && !errors.Is(err, driver.ErrLost) {
		t.Errorf("release after the store came back: %v", err)
	}
	t.mustRelease(b, t.awaitGrant(waiting, "the waiter, after the store came back,"))
	t.mustRelease(b, t.mustAcquire(b, "free", 1))
}

// clientsSurviveServerRestart looks at the hold, the waiter and the token from before.
func clientsSurviveServerRestart(t *test) {
	a, b := t.client(), t.client()
	h := t.mustAcquire(a, "job", 1)
	waiting := t.acquireAsync(t.ctx, b, "job", 1)
	t.awaitWaiters(a, "job", 1)
	trusted := a.deadline(h)
	t.Restart()
	switch err := a.renew(t.ctx, h); {
	case err == nil:
		t.mustRelease(a, h)
	case !errors.Is(err, driver.ErrLost) || t.has&needDetach != 0 && driver.Now() < trusted:
		t.Errorf("renewal of a hold from before a restart: %v", err)
	}
	next := t.awaitGrant(waiting, "the waiter, after the store was restarted,")
	if t.has&needFencing != 0 && next.Token <= h.Token {
		t.Errorf("token %d after a restart, and %d before", next.Token, h.Token)
	}
	t.mustRelease(b, next)
}
