package drivertest

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// clientsSurviveServerPause pauses the servers for longer than the TTL while a lock has a holder and a waiter.
func clientsSurviveServerPause(t *test) {
	a, b := t.client(), t.client()
	h := t.mustAcquire(a, "job", 1)
	waiting := t.acquireAsync(t.ctx, b, "job", 1)
	t.awaitWaiters(a, "job", 1)
	resume := sync.OnceFunc(t.Pause())
	t.addCleanup(resume)

	start := time.Now()
	r := a.request(t.prefix+"free", 1, true)
	if t.has&needLongTTL != 0 {
		r.TTL = longTTL // the request timeout must not grow with the TTL
	}
	ctx, cancel := context.WithTimeout(t.ctx, 4*driver.RequestTimeout)
	defer cancel()
	if _, err := a.Acquire(ctx, r); !errors.Is(err, driver.ErrUnavailable) || errors.Is(err, driver.ErrHeld) {
		t.Errorf("Acquire during the pause = %v, want %v", err, driver.ErrUnavailable)
	}
	if took := time.Since(start); took > 3*driver.RequestTimeout {
		t.Errorf("Acquire during the pause took %v, want about %v", took, driver.RequestTimeout)
	}
	ctx, cancel = context.WithTimeout(t.ctx, 10*time.Millisecond)
	defer cancel()
	start = time.Now()
	if _, err := a.Acquire(ctx, r); !errors.Is(err, driver.ErrUnavailable) || time.Since(start) > t.TTL {
		t.Errorf("Acquire with a 10ms timeout during the pause returned %v after %v", err, time.Since(start))
	}
	a.releaser.Release(&driver.Hold{Request: *r}, 0)
	t.eventually("the holder's deadline to pass", func() bool { return a.deadline(h) < driver.Now() })

	resume()
	if err := a.release(t.ctx, h); err != nil && !errors.Is(err, driver.ErrLost) {
		t.Errorf("Release after the pause: %v", err)
	}
	t.mustRelease(b, t.awaitGrant(waiting, "the waiter"))
	t.mustRelease(b, t.mustAcquire(b, "free", 1))
}

// clientsSurviveServerRestart checks that holds, waits and token order survive a restart.
func clientsSurviveServerRestart(t *test) {
	a, b := t.client(), t.client()
	h := t.mustAcquire(a, "job", 1)
	waiting := t.acquireAsync(t.ctx, b, "job", 1)
	t.awaitWaiters(a, "job", 1)
	deadline := a.deadline(h)
	t.Restart()
	switch err := a.renew(t.ctx, h); {
	case err == nil:
		t.mustRelease(a, h)
	case !errors.Is(err, driver.ErrLost) || t.has&needDetach != 0 && driver.Now() < deadline:
		t.Errorf("Renew after the restart: %v", err)
	}
	next := t.awaitGrant(waiting, "the waiter")
	if t.has&needFencing != 0 && next.Token <= h.Token {
		t.Errorf("token %d after the restart, want more than %d", next.Token, h.Token)
	}
	t.mustRelease(b, next)
}
