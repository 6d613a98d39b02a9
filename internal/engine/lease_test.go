package engine_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// During an outage, a lease ends before another client can acquire the lock.
func TestDeadline(t *testing.T) {
	bubble(t, func(t *testing.T, s *holdfasttest.Store) {
		a, b := newClient(t, s, nil), newClient(t, s, nil)
		l := acquire(t, a, "a")
		time.Sleep(ttl / 4)
		s.SetDown(true)
		deadline, ok := l.Deadline()
		if !ok || time.Until(deadline) > ttl {
			t.Errorf("deadline %v", deadline)
		}
		start := time.Now()
		time.AfterFunc(ttl*7/10, func() { s.SetDown(false) })
		got := make(chan time.Time)
		go func() { acquire(t, b, "a"); got <- time.Now() }()
		waitDone(l.Context())
		ended := time.Now()
		wantErr(t, context.Cause(l.Context()), holdfast.ErrLost)
		if l.Valid() || ended.After(deadline) || deadline.Sub(ended) > ttl/20 {
			t.Errorf("ended after %v, deadline after %v", ended.Sub(start), deadline.Sub(start))
		}
		if !ended.Before(<-got) {
			t.Error("the lock was granted again before the lease ended")
		}
		wantErr(t, l.Release(), holdfast.ErrLost)
	})
}

func TestRelease(t *testing.T) {
	bubble(t, func(t *testing.T, s *holdfasttest.Store) {
		c := newClient(t, s, nil)
		l := acquire(t, c, "a")
		wantErr(t, l.Release())
		wantErr(t, l.Release(), holdfast.ErrReleased)
		wantErr(t, l.Renew(t.Context()), holdfast.ErrReleased)
		wantErr(t, context.Cause(l.Context()), holdfast.ErrReleased)

		l = acquire(t, c, "a") // a failed release is retried
		s.SetDown(true)
		wantErr(t, l.Release(), holdfast.ErrUnavailable)
		s.SetDown(false)
		time.Sleep(300 * time.Millisecond)
		l = acquire(t, newClient(t, s, nil), "a", holdfast.Wait(0))
		s.Lose("a")
		wantErr(t, l.Renew(t.Context()), holdfast.ErrLost)
		if l.Valid() {
			t.Error("Valid = true after Renew reported the loss")
		}
	})
}

func TestDetachAndAdopt(t *testing.T) {
	bubble(t, func(t *testing.T, s *holdfasttest.Store) {
		c := newClient(t, s, &holdfast.Options{TTL: ttl, Prefix: "p/"})
		l := acquire(t, c, "a")
		text, err := l.Detach(t.Context())
		wantErr(t, err)
		wantErr(t, c.Close())
		wantErr(t, context.Cause(l.Context()), holdfast.ErrReleased)

		c = newClient(t, s, &holdfast.Options{TTL: ttl, Prefix: "p/"})
		_, err = c.Acquire(t.Context(), "a", holdfast.Wait(0))
		wantErr(t, err, holdfast.ErrHeld)
		next, err := c.Adopt(t.Context(), text)
		wantErr(t, err)
		time.Sleep(10 * ttl)
		if !next.Valid() || next.Token() != l.Token() || next.Name() != "a" {
			t.Errorf("%+v", next)
		}
		wantErr(t, next.Release())
		_, err = c.Adopt(t.Context(), text)
		wantErr(t, err, holdfast.ErrLost)
		_, err = c.Adopt(t.Context(), "nonsense")
		wantErr(t, err, holdfast.ErrInvalid)
	})
}

// After a forced release, the old lease ends before another goroutine of the same client gets the lock.
func TestGrantAfterLoss(t *testing.T) {
	bubble(t, func(t *testing.T, s *holdfasttest.Store) {
		c := newClient(t, s, nil)
		old := acquire(t, c, "a")
		for range 100 {
			time.AfterFunc(100*time.Millisecond, func() { s.Lose("a") })
			l := acquire(t, c, "a")
			if old.Valid() {
				t.Fatal("two valid leases")
			}
			old = l
		}
	})
}

func TestInspectAndBreak(t *testing.T) {
	bubble(t, func(t *testing.T, s *holdfasttest.Store) {
		a := newClient(t, s, &holdfast.Options{TTL: ttl, Prefix: "p/", Label: "Ann"})
		b := newClient(t, s, nil)
		l := acquire(t, a, "x/1")
		acquire(t, a, "x/2")
		acquire(t, b, "x/1")
		for range 3 { // one waits in the store and two in the local queue
			go a.Acquire(t.Context(), "x/1")
		}
		time.Sleep(time.Second)
		var got string
		for r, err := range a.List(t.Context(), "x/") {
			wantErr(t, err)
			got += fmt.Sprintf("%s %s %d %v, ", r.Name, r.Holders[0].Label, len(r.Waiters), r.Holders[0].Age)
		}
		if got != "x/1 Ann 3 1s, x/2 Ann 0 1s, " {
			t.Errorf("list: %s", got)
		}
		r, err := a.Inspect(t.Context(), "x/1")
		if wantErr(t, err); r.Holders[0].Token != l.Token() {
			t.Errorf("%+v", r)
		}
		wantErr(t, a.Break(t.Context(), "x/1", "somebody", ""), holdfast.ErrLost)
		wantErr(t, b.Break(t.Context(), "p/x/1", r.Holders[0].Owner, ""))
		if d := waitDone(l.Context()); d > ttl/2 {
			t.Errorf("loss detected after %v", d)
		}
		if r, err = a.Inspect(t.Context(), "free"); err != nil || r.Name != "free" || r.Holders != nil {
			t.Errorf("%+v, %v", r, err)
		}
	})
}

func TestBreakEndsTheClientsOwnLeaseAtOnce(t *testing.T) {
	bubble(t, func(t *testing.T, s *holdfasttest.Store) {
		c := newClient(t, s, &holdfast.Options{Prefix: "p/"})
		broken, kept := acquire(t, c, "a"), acquire(t, c, "b")
		wantErr(t, c.Break(t.Context(), "a", broken.Owner(), ""))
		if broken.Valid() || !kept.Valid() {
			t.Errorf("valid = %v and %v, want only the second lease", broken.Valid(), kept.Valid())
		}
		wantErr(t, broken.Release(), holdfast.ErrLost)
		_, err := c.TryAcquire(t.Context(), "a")
		wantErr(t, err)
	})
}

func TestLead(t *testing.T) {
	bubble(t, func(t *testing.T, s *holdfasttest.Store) {
		c := newClient(t, s, nil)
		terms := 0
		wantErr(t, c.Lead(t.Context(), "e", func(ctx context.Context) error {
			p, err := c.Leader(t.Context(), "e")
			if wantErr(t, err); p.Label != "me" {
				t.Errorf("%+v", p)
			}
			if terms++; terms == 3 {
				return nil
			}
			s.Lose("leader/e")
			<-ctx.Done()
			return nil // Lead campaigns again even without an error
		}))
		if p, err := c.Leader(t.Context(), "e"); terms != 3 || err != nil || p.Owner != "" {
			t.Errorf("%d terms, then %+v, %v", terms, p, err)
		}
		boom := errors.New("boom")
		wantErr(t, c.Lead(t.Context(), "e", func(context.Context) error { return boom }), boom)
	})
}

// Close interrupts waits and leaves unreleased locks to expire.
func TestClose(t *testing.T) {
	bubble(t, func(t *testing.T, s *holdfasttest.Store) {
		a, b := newClient(t, s, nil), newClient(t, s, nil)
		l := acquire(t, a, "a")
		wait := func(c *holdfast.Client) chan error {
			ended := make(chan error, 1)
			go func() { _, err := c.Acquire(context.WithoutCancel(t.Context()), "a"); ended <- err }()
			synctest.Wait()
			return ended
		}
		first, second, other := wait(a), wait(a), wait(b)
		wantErr(t, a.Close())
		wantErr(t, <-first, holdfast.ErrClosed)
		wantErr(t, <-second, holdfast.ErrClosed)
		wantErr(t, <-other)
		wantErr(t, context.Cause(l.Context()), holdfast.ErrClosed)
		wantErr(t, l.Release(), holdfast.ErrLost)
		_, err := a.Acquire(t.Context(), "b")
		wantErr(t, err, holdfast.ErrClosed)
		s.SetDown(true)
		start := time.Now()
		if wantErr(t, b.Close()); time.Since(start) > 5*time.Second {
			t.Errorf("Close took %v", time.Since(start))
		}
	})
}

// unresponsiveStore stops responding to Renew and Release while hung is set.
type unresponsiveStore struct {
	driver.Store
	hung atomic.Bool
}

func (s *unresponsiveStore) Renew(ctx context.Context, holds []*driver.Hold) []error {
	if s.hung.Load() {
		<-ctx.Done()
		return []error{driver.ErrUnavailable}
	}
	return s.Store.Renew(ctx, holds)
}

func (s *unresponsiveStore) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if s.hung.Load() {
		<-ctx.Done()
		return driver.ErrUnavailable
	}
	return s.Store.Release(ctx, h, delay)
}

func TestUnresponsiveStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &unresponsiveStore{Store: memlock.New()}
		c, err := holdfast.New(s, &holdfast.Options{TTL: time.Hour})
		wantErr(t, err)
		l, b := acquire(t, c, "a"), acquire(t, c, "b")
		text, err := l.Detach(t.Context())
		wantErr(t, err)
		l = acquire(t, c, "c")
		s.hung.Store(true)

		// Acquire returns as soon as ctx is canceled, even if a hand-off arrives at the same moment.
		ctx, cancel := context.WithCancel(t.Context())
		took := make(chan time.Duration, 1)
		start := time.Now()
		go func() {
			_, _ = c.Acquire(ctx, "b")
			took <- time.Since(start)
		}()
		synctest.Wait()
		cancel()
		_ = b.Release()
		if d := <-took; d > 0 {
			t.Errorf("Acquire returned %v after its context was canceled", d)
		}

		// Close interrupts requests in flight.
		go l.Renew(context.Background())
		go c.Adopt(context.Background(), text)
		synctest.Wait()
		start = time.Now()
		if wantErr(t, c.Close()); time.Since(start) > 10*time.Second {
			t.Errorf("Close took %v", time.Since(start))
		}
	})
}

// fileStore mimics the file store: its locks never expire. It also has no tokens.
type fileStore struct{ driver.Store }

func (s fileStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	lasting := *r
	lasting.TTL = 24 * time.Hour
	h, err := s.Store.Acquire(ctx, &lasting)
	if err == nil {
		h.Token, h.TTL, h.NoExpiry = 0, r.TTL, true
	}
	return h, err
}

func (s fileStore) Info() driver.Info {
	return driver.Info{Name: "files", MaxRenewBatch: 1, ConnectionBound: true}
}

func TestHoldWithoutExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := fileStore{memlock.New()}
		c, err := holdfast.New(s, &holdfast.Options{TTL: ttl})
		wantErr(t, err)
		defer c.Close()
		l := acquire(t, c, "a")
		time.AfterFunc(10*ttl, func() { l.Release() })
		l = acquire(t, c, "a")
		if _, ok := l.Deadline(); ok || !l.Valid() || l.Token() != 0 {
			t.Errorf("%+v", l)
		}
		r, err := c.Inspect(t.Context(), "a")
		wantErr(t, err)
		wantErr(t, c.Break(t.Context(), "a", r.Holders[0].Owner, ""))
		if d := waitDone(l.Context()); d > ttl/2 {
			t.Errorf("loss detected after %v", d)
		}
	})
}

// lateStore delays its first grant and its first renewal.
type lateStore struct {
	driver.Store
	late             time.Duration
	granted, renewed atomic.Bool
}

func (s *lateStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	h, err := s.Store.Acquire(ctx, r)
	if !s.granted.Swap(true) {
		time.Sleep(s.late)
	}
	return h, err
}

func (s *lateStore) Renew(ctx context.Context, holds []*driver.Hold) []error {
	errs := s.Store.Renew(ctx, holds)
	if !s.renewed.Swap(true) && !retry.SleepJitter(ctx, s.late) {
		errs[0] = driver.ErrUnavailable
	}
	return errs
}

func TestLateGrant(t *testing.T) {
	const ttl = 300 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		for _, late := range []time.Duration{ttl / 2, 2 * ttl} {
			c, err := holdfast.New(&lateStore{Store: memlock.New(), late: late}, &holdfast.Options{TTL: ttl})
			wantErr(t, err)
			l := acquire(t, c, "a")
			if deadline, _ := l.Deadline(); !l.Valid() || time.Until(deadline) < ttl/3 {
				t.Errorf("granted %v late: valid %v, for %v", late, l.Valid(), time.Until(deadline))
			}
			wantErr(t, l.Release())
			wantErr(t, c.Close())
		}
	})
}

func TestLossReportsLastRenewalError(t *testing.T) {
	bubble(t, func(t *testing.T, store *holdfasttest.Store) {
		lease := acquire(t, newClient(t, store, nil), "a")
		store.SetDown(true)
		waitDone(lease.Context())
		renewalErr := lease.LastRenewalError()
		wantErr(t, renewalErr, holdfast.ErrUnavailable)
		for _, err := range []error{context.Cause(lease.Context()), lease.Release()} {
			wantErr(t, err, holdfast.ErrLost)
			if errors.Is(err, holdfast.ErrUnavailable) || !strings.Contains(err.Error(), renewalErr.Error()) {
				t.Errorf("got %q, want a permanent error that quotes %q", err, renewalErr)
			}
		}
	})
}

// The store can report the expiry first, as when the process is paused around its deadline.
func TestLossThatTheStoreReportsQuotesPreviousRenewalError(t *testing.T) {
	bubble(t, func(t *testing.T, store *holdfasttest.Store) {
		lease := acquire(t, newClient(t, store, nil), "a")
		store.SetDown(true)
		time.Sleep(ttl / 2)
		renewalErr := lease.LastRenewalError()
		store.Lose("a")
		store.SetDown(false)
		waitDone(lease.Context())
		err := context.Cause(lease.Context())
		wantErr(t, err, holdfast.ErrLost)
		if errors.Is(err, holdfast.ErrUnavailable) || !strings.Contains(err.Error(), renewalErr.Error()) {
			t.Errorf("got %q, want a permanent error that quotes %q", err, renewalErr)
		}
	})
}

// Work that returns ctx.Err() when Valid is false must not return nil, which once and jobs would take for a success.
func TestInvalidLeaseHasCanceledContext(t *testing.T) {
	s := holdfasttest.New()
	c := newClient(t, s, &holdfast.Options{Logger: slog.New(slog.DiscardHandler)})
	for range 200 {
		leases, err := c.AcquireAll(t.Context(), []string{"a", "b"})
		wantErr(t, err)
		l := leases.All[0]
		var wg sync.WaitGroup
		for valid, ctx := range map[interface{ Valid() bool }]context.Context{l: l.Context(), leases: leases.Context()} {
			derived, cancel := context.WithCancel(ctx)
			wg.Go(func() {
				defer cancel()
				for valid.Valid() {
					runtime.Gosched()
				}
				if derived.Err() == nil {
					t.Errorf("%T.Valid returned false before the context was canceled", valid)
				}
			})
		}
		s.Lose("a")
		wantErr(t, l.Renew(t.Context()), holdfast.ErrLost)
		wg.Wait()
		wantErr(t, leases.Release(), holdfast.ErrLost)
	}
}
