package holdfast_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// A lease whose store is gone ends before another can have the name.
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
		began := time.Now()
		time.AfterFunc(ttl*7/10, func() { s.SetDown(false) }) // the lock has run out by itself
		got := make(chan time.Time)
		go func() { acquire(t, b, "a"); got <- time.Now() }()
		ends(l.Context())
		ended := time.Now()
		wantErr(t, context.Cause(l.Context()), holdfast.ErrLost)
		if l.Valid() || ended.After(deadline) || deadline.Sub(ended) > ttl/20 {
			t.Errorf("ended after %v, deadline after %v", ended.Sub(began), deadline.Sub(began))
		}
		if !ended.Before(<-got) {
			t.Error("another held the name before the lease had ended")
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

		l = acquire(t, c, "a") // a release that does not arrive is repeated
		s.SetDown(true)
		wantErr(t, l.Release(), holdfast.ErrUnavailable)
		s.SetDown(false)
		time.Sleep(300 * time.Millisecond)
		l = acquire(t, newClient(t, s, nil), "a", holdfast.Wait(0))
		s.Lose("a")
		wantErr(t, l.Renew(t.Context()), holdfast.ErrLost)
		if l.Valid() {
			t.Error("valid")
		}
	})
}

func TestHandle(t *testing.T) {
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

// Who adopted a lock keeps it, though the client that it came from was cut off and lost its lease.
func TestAdoptedFromTheLost(t *testing.T) {
	bubble(t, func(t *testing.T, s *holdfasttest.Store) {
		first := holdfasttest.New()
		first.Store = s.Store
		text, err := acquire(t, newClient(t, first, nil), "a").Detach(t.Context())
		wantErr(t, err)
		l, err := newClient(t, s, nil).Adopt(t.Context(), text)
		wantErr(t, err)
		first.SetDown(true)
		time.Sleep(2 * ttl)
		first.SetDown(false)
		time.Sleep(2 * ttl)
		if !l.Valid() {
			t.Error("lost")
		}
	})
}

// A lease whose lock was freed in the store ends before another goroutine gets the next one.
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

func TestLookAndBreak(t *testing.T) {
	bubble(t, func(t *testing.T, s *holdfasttest.Store) {
		a := newClient(t, s, &holdfast.Options{TTL: ttl, Prefix: "p/", Label: "Ann"})
		b := newClient(t, s, nil)
		l := acquire(t, a, "x/1")
		acquire(t, a, "x/2")
		acquire(t, b, "x/1")
		for range 3 { // two of them wait in the process, one in the store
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
		wantErr(t, a.Break(t.Context(), "x/1", "somebody"), holdfast.ErrLost)
		wantErr(t, a.Break(t.Context(), "x/1", r.Holders[0].Owner))
		if d := ends(l.Context()); d > ttl/2 {
			t.Errorf("told after %v", d)
		}
		if r, err = a.Inspect(t.Context(), "free"); err != nil || r.Name != "free" || r.Holders != nil {
			t.Errorf("%+v, %v", r, err)
		}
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
			return nil // also then it stands for election again
		}))
		if p, err := c.Leader(t.Context(), "e"); terms != 3 || err != nil || p.Owner != "" {
			t.Errorf("%d terms, then %+v, %v", terms, p, err)
		}
		boom := errors.New("boom")
		wantErr(t, c.Lead(t.Context(), "e", func(context.Context) error { return boom }), boom)
	})
}

// Close ends waits, releases what is held and leaves no goroutine, which synctest would find.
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
		wantErr(t, <-other) // b has it now
		wantErr(t, context.Cause(l.Context()), holdfast.ErrClosed)
		wantErr(t, l.Release(), holdfast.ErrLost)
		_, err := a.Acquire(t.Context(), "b")
		wantErr(t, err, holdfast.ErrClosed)
		s.SetDown(true)
		begin := time.Now()
		if wantErr(t, b.Close()); time.Since(begin) > 5*time.Second {
			t.Errorf("Close took %v", time.Since(begin))
		}
	})
}

// silentStore does not answer while it is silent.
type silentStore struct {
	*memlock.Store
	silent atomic.Bool
}

func (s *silentStore) Renew(ctx context.Context, holds []*driver.Hold) []error {
	if s.silent.Load() {
		<-ctx.Done()
		return []error{driver.ErrUnavailable}
	}
	return s.Store.Renew(ctx, holds)
}

func (s *silentStore) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if s.silent.Load() {
		<-ctx.Done()
		return driver.ErrUnavailable
	}
	return s.Store.Release(ctx, h, delay)
}

func TestSilentStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &silentStore{Store: memlock.New()}
		c, err := holdfast.New(s, &holdfast.Options{TTL: time.Hour})
		wantErr(t, err)
		l, b := acquire(t, c, "a"), acquire(t, c, "b")
		text, err := l.Detach(t.Context())
		wantErr(t, err)
		s.silent.Store(true)

		// Acquire returns at once when ctx ends, also if it was handed the lock in that moment.
		ctx, cancel := context.WithCancel(t.Context())
		took := make(chan time.Duration, 1)
		begin := time.Now()
		go func() {
			_, _ = c.Acquire(ctx, "b")
			took <- time.Since(begin)
		}()
		synctest.Wait()
		cancel()
		_ = b.Release()
		if d := <-took; d > 0 {
			t.Errorf("Acquire returned %v after the end of its context", d)
		}

		// Close ends the calls that wait for an answer.
		go l.Renew(context.Background())
		go c.Adopt(context.Background(), text)
		synctest.Wait()
		begin = time.Now()
		if wantErr(t, c.Close()); time.Since(begin) > 10*time.Second {
			t.Errorf("Close took %v", time.Since(begin))
		}
	})
}

// fileStore is like a store of files: locks do not run out, and there are no tokens.
type fileStore struct{ *memlock.Store }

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

func TestWithoutTTL(t *testing.T) {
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
		wantErr(t, c.Break(t.Context(), "a", r.Holders[0].Owner))
		if d := ends(l.Context()); d > ttl/2 {
			t.Errorf("told after %v", d)
		}
	})
}

// lateStore grants what has nearly run out, or has, as a blocked call to a server may.
type lateStore struct {
	*memlock.Store
	late, lateRenew time.Duration
}

func (s *lateStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	h, err := s.Store.Acquire(ctx, r)
	time.Sleep(s.late)
	s.late = 0
	return h, err
}

func (s *lateStore) Renew(ctx context.Context, holds []*driver.Hold) []error {
	errs := s.Store.Renew(ctx, holds)
	if late := s.lateRenew; late > 0 {
		s.lateRenew = 0
		if !driver.SleepJitter(ctx, late) {
			errs[0] = driver.ErrUnavailable
		}
	}
	return errs
}

func TestLateGrant(t *testing.T) {
	const ttl = 300 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		for _, late := range []time.Duration{ttl / 2, 2 * ttl} {
			c, err := holdfast.New(&lateStore{memlock.New(), late, late}, &holdfast.Options{TTL: ttl})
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
