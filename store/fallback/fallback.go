// Package fallback uses a second lock store while the first one is down, or goes on without a lock.
//
//	store := fallback.New(first, second)        // another store
//	store := fallback.New(first, fallback.None) // no lock at all
//
// That is a choice against safety: processes that do not see the same store can hold the same name. Without this
// package nobody gets a lock while its store is down. See [holdfast.Lease.Class] for what a lease is worth.
//
// While the stores change over, two may hold a name: one who got it in the first store before it went down may trust
// it until its deadline, and one who got it in the second may keep it after the first is back.
package fallback

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Store asks the first store, and the second one while the first is down.
type Store struct {
	first, second driver.Store
	undo          *driver.Releaser // of the first
	probe         atomic.Int64     // an Instant: the first is down, and is tried again then; 0 if it is not down
}

// New makes a store of two. Close closes both. The first may come from [driver.OpenLater], so that a program can start
// while it is down.
func New(first, second driver.Store) *Store {
	s := &Store{first: first, second: second, undo: driver.NewReleaser(first)}
	if first.Info().Name == "" {
		s.probe.Store(1)
	}
	return s
}

// part is the State of a hold.
type part struct {
	store *driver.Store // where it is in the Store; a store itself need not be comparable
	hold  *driver.Hold
}

// patience is how long the first store may be silent when somebody asks whether it is up.
const patience = time.Second

// Acquire implements [driver.Store]. A name that is held in the first store is never sought in the second.
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if s.up(ctx) {
		h, err := s.first.Acquire(ctx, r)
		if !errors.Is(err, driver.ErrUnavailable) || ctx.Err() != nil {
			return wrap(&s.first, h), err
		}
		if h == nil {
			h = &driver.Hold{Request: *r}
		}
		if s.answers(ctx, h) {
			return nil, err // the caller may ask it again
		}
		s.undo.Release(h, 0)
		s.probe.Store(int64(driver.Now().Add(patience)))
	}
	h, err := s.second.Acquire(ctx, r)
	return wrap(&s.second, h), err
}

// up tells whether the first store is to be asked. While it is down, one caller a second finds out.
func (s *Store) up(ctx context.Context) bool {
	at := s.probe.Load()
	now := driver.Now()
	if at == 0 {
		return true
	}
	if int64(now) < at || !s.probe.CompareAndSwap(at, int64(now.Add(2*patience))) {
		return false
	}
	up := s.answers(ctx, nothing())
	if up {
		s.probe.Store(0)
	}
	return up
}

// nothing is a hold that nobody has.
func nothing() *driver.Hold {
	return &driver.Hold{Request: driver.Request{Name: "fallback", Owner: rand.Text() + "000000", TTL: patience}}
}

// answers tells whether the first store answers a release.
func (s *Store) answers(ctx context.Context, h *driver.Hold) bool {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return !errors.Is(s.first.Release(ctx, h, 0), driver.ErrUnavailable)
}

//nolint:gocritic // the pointer tells which store it is, as stores need not be comparable
func wrap(store *driver.Store, h *driver.Hold) *driver.Hold {
	if h == nil {
		return nil
	}
	outer := *h
	outer.State, outer.Token = part{store, h}, 0
	outer.Class = cmp.Or(h.Class, (*store).Info().Class)
	return &outer
}

// Renew implements [driver.Store].
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	errs := make([]error, len(holds))
	var wg sync.WaitGroup
	for _, store := range []*driver.Store{&s.first, &s.second} {
		var inner []*driver.Hold
		var of []int
		for i, h := range holds {
			if p, ok := h.State.(part); !ok {
				errs[i] = driver.ErrUnsupported
			} else if p.store == store {
				inner, of = append(inner, p.hold), append(of, i)
			}
		}
		if inner != nil {
			wg.Go(func() { // one may be silent for as long as ctx allows
				for k, err := range (*store).Renew(ctx, inner) {
					errs[of[k]] = err
				}
			})
		}
	}
	wg.Wait()
	return errs
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if p, ok := h.State.(part); ok {
		return (*p.store).Release(ctx, p.hold, 0)
	}
	if s.probe.Load() != 0 { // what the first store may have runs out
		return s.second.Release(ctx, h, 0)
	}
	first := s.first.Release(ctx, h, 0)
	if err := s.second.Release(ctx, h, 0); err == nil {
		return nil
	}
	return first
}

// List implements [driver.Store]. It lists the first store, or the second if the first does not answer.
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		store := s.second
		if s.up(ctx) && s.answers(ctx, nothing()) {
			store = s.first
		}
		for r, err := range store.List(ctx, prefix, exact) {
			for i := range r.Holders {
				r.Holders[i].Token = 0
			}
			if !yield(r, err) {
				return
			}
		}
	}
}

// Info implements [driver.Store]. The class is that of the first store if it is open; each lease has its own.
func (s *Store) Info() driver.Info {
	info, second := s.first.Info(), s.second.Info()
	if info.Name == "" {
		info = second
		info.Name = "a store that is down"
	}
	info.Name += ", else " + second.Name
	info.MaxRenewBatch = min(info.MaxRenewBatch, second.MaxRenewBatch)
	info.MinTTL = max(info.MinTTL, second.MinTTL)
	info.Shared = info.Shared && second.Shared
	info.Semaphores = info.Semaphores && second.Semaphores
	info.Fair, info.Fencing, info.Detach = false, false, false
	info.Warnings = append(info.Warnings, "While the first store is down, two may hold a name.")
	return info
}

// Close implements [driver.Store].
func (s *Store) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if s.probe.Load() != 0 { // what the first store may have runs out
		cancel()
	}
	s.undo.Close(ctx)
	return errors.Join(s.first.Close(), s.second.Close())
}
