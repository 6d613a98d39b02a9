package drivertest

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// storeThatStandsStillComesBack stops the store for longer than the TTL, under a holder and a waiter.
func storeThatStandsStillComesBack(t *test) {
	a, b := t.client(), t.client()
	h := t.take(a, "job", 1)
	waiting := t.wait(t.ctx, b, "job", 1)
	t.queued(a, "job", 1)
	resume := sync.OnceFunc(t.Pause())
	t.atEnd(resume)

	begin := time.Now()
	r := a.request(t.names+"free", 1, true)
	ctx, cancel := context.WithTimeout(t.ctx, t.patience)
	defer cancel()
	if _, err := a.Acquire(ctx, r); !errors.Is(err, driver.ErrUnavailable) || errors.Is(err, driver.ErrHeld) {
		t.Errorf("acquire while the store stands still: %v, want %v", err, driver.ErrUnavailable)
	}
	if took := time.Since(begin); took > 2*t.TTL {
		t.Errorf("a store that stands still was noticed after %v, want a third of %v", took, t.TTL)
	}
	ctx, cancel = context.WithTimeout(t.ctx, 10*time.Millisecond)
	defer cancel()
	begin = time.Now()
	if _, err := a.Acquire(ctx, r); !errors.Is(err, driver.ErrUnavailable) || time.Since(begin) > t.TTL {
		t.Errorf("acquire with a ctx of 10 ms while the store stands still: %v after %v", err, time.Since(begin))
	}
	a.undo.Release(&driver.Hold{Request: *r}, 0)
	t.poll("the holder's time is over", func() bool { return a.trusted(h) < driver.Now() })

	resume()
	if err := a.release(t.ctx, h); err != nil && !errors.Is(err, driver.ErrLost) {
		t.Errorf("release after the store came back: %v", err)
	}
	t.free(b, t.receive(waiting, "the waiter, after the store came back,"))
	t.free(b, t.take(b, "free", 1))
}

// storeThatRestartsKeepsItsPromises looks at the hold, the waiter and the token from before.
func storeThatRestartsKeepsItsPromises(t *test) {
	a, b := t.client(), t.client()
	h := t.take(a, "job", 1)
	waiting := t.wait(t.ctx, b, "job", 1)
	t.queued(a, "job", 1)
	trusted := a.trusted(h)
	t.Restart()
	switch err := a.prove(t.ctx, h); {
	case err == nil:
		t.free(a, h)
	case !errors.Is(err, driver.ErrLost) || t.has&handles != 0 && driver.Now() < trusted:
		t.Errorf("renewal of a hold from before a restart: %v", err)
	}
	next := t.receive(waiting, "the waiter, after the store was restarted,")
	if t.has&tokens != 0 && next.Token <= h.Token {
		t.Errorf("token %d after a restart, and %d before", next.Token, h.Token)
	}
	t.free(b, next)
}
