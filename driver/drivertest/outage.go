package drivertest

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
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

// waiterSurvivesRotatedCredential changes the credential on the servers well before the client's file.
func waiterSurvivesRotatedCredential(t *test) {
	login := t.NewLogin()
	holder := t.client()
	h := t.mustAcquire(holder, "job", driver.ExclusiveLimit)
	locks := t.publicClientAt(login.URL, holdfast.Options{TTL: t.TTL})
	waited := make(chan error, 1)
	t.Go(func() { waited <- locks.Do(t.ctx, h.Name, noWork) })
	t.awaitWaiters(holder, "job", 1)

	login.Rotate()
	t.eventually("an attempt with the old credential to fail with ErrDenied", func() bool {
		err := locks.Do(t.ctx, t.prefix+"free", noWork, holdfast.Wait(0))
		if err != nil && !driver.IsTemporary(err) && !errors.Is(err, driver.ErrLost) {
			t.Fatalf("attempt with the old credential = %v, want %v", err, driver.ErrDenied)
		}
		return errors.Is(err, driver.ErrDenied)
	})
	store, err := t.open(login.URL, t.TTL)
	if err == nil {
		_ = store.Close()
	}
	if err == nil || driver.IsTemporary(err) {
		t.Errorf("Open with the old credential = %v, want a permanent error; see netcall.OpenError", err)
	}
	t.sleep(t.TTL / 2) // the waiter has now been denied too
	if len(waited) > 0 {
		t.Fatalf("the wait ended during the rotation: %v", <-waited)
	}

	login.Update()
	t.mustRelease(holder, h)
	t.eventually("the waiter to get the lock with the new credential", func() bool { return len(waited) > 0 })
	t.check("the waiter", <-waited)
}

// failedAcquiresLeaveNothing keeps calling a store that is down, as a web service would, first while it refuses
// connections and then while it is silent. The silent store receives the requests when it recovers.
func failedAcquiresLeaveNothing(t *test) {
	const (
		callers = 200

		// The allowance covers the client's pool and workers, and their counterparts in the relay. The largest pool is
		// memcached's, with 576 connections, which a long silence fills. A leak for each call still far exceeds this.
		goroutineAllowance = 1500
	)
	calls := pick(t, 4000, 20_000)
	l := t.link()
	locks := t.publicClientAt(l.url, holdfast.Options{TTL: pick(t, 6*time.Second, driver.DefaultTTL)})
	t.warmUp(locks)
	before := runtime.NumGoroutine()

	failMany := func(outage string, start func(*testserver.Relay) func()) {
		resume := l.interrupt(start)
		defer resume()
		for caller := range callers {
			t.Go(func() {
				for call := range calls / callers {
					ctx, cancel := context.WithTimeout(t.ctx, 50*time.Millisecond)
					_, err := locks.TryAcquire(ctx, t.prefix+"failed/"+outage+"/"+strconv.Itoa(call*callers+caller))
					cancel()
					if err == nil {
						t.Fatalf("a lock was granted while the store was %s", outage)
					}
				}
			})
		}
		t.Wait()
		// Let the goroutines of the last calls exit, but do not wait for those that last a TTL.
		for start := time.Now(); runtime.NumGoroutine() > before+goroutineAllowance; t.sleep(10 * time.Millisecond) {
			if time.Since(start) > locks.TTL()/4 {
				t.Fatalf("%d failed acquires while the store was %s left %d goroutines",
					calls, outage, runtime.NumGoroutine()-before)
			}
		}
	}
	failMany("down", (*testserver.Relay).Refuse)
	t.warmUp(locks)
	failMany("silent", (*testserver.Relay).Freeze)

	// This lock keeps the client's session alive, along with any entry that the client has forgotten.
	lease := t.lease(locks, "healthy")
	if t.has&needList != 0 {
		observer := t.client()
		t.eventuallyWithin(t.waitTimeout+locks.TTL(), "the failed acquires to leave the store", func() bool {
			t.sleep(200 * time.Millisecond)
			return len(t.list(observer, t.prefix+"failed/", false)) == 0
		})
	}
	t.releaseLeases(lease)
}
