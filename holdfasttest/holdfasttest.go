// Package holdfasttest has a store in memory that loses locks and goes down when told, so that programs can
// test what they do then.
//
//	store := holdfasttest.New()
//	locks, err := holdfast.New(store, nil)
//
// Within a testing/synctest bubble no test has to wait for a TTL.
package holdfasttest

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// Store is a [memlock.Store] that can fail.
type Store struct {
	*memlock.Store

	mu   sync.Mutex
	up   context.Context // ends when the store goes down
	stop context.CancelFunc
}

// New makes an empty store.
func New() *Store {
	s := &Store{Store: memlock.New()}
	s.up, s.stop = context.WithCancel(context.Background())
	return s
}

// Lose frees the name that a client holds, with the prefix of that client. The holder learns it as from any
// store: within a third of its TTL, or when it asks.
func (s *Store) Lose(name string) {
	for r := range s.Store.List(context.Background(), name, true) { //nolint:errcheck // it has none
		for _, p := range r.Holders {
			request := driver.Request{Name: name, Owner: p.Owner, Limit: p.Limit}
			_ = s.Store.Release(context.Background(), &driver.Hold{Request: request}, 0)
		}
	}
}

// SetDown lets the store answer nobody, or again. Its locks run out meanwhile.
func (s *Store) SetDown(down bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if down {
		s.stop()
	} else if s.up.Err() != nil {
		s.up, s.stop = context.WithCancel(context.Background())
	}
}

// running gives a context that has ended if the store is down.
func (s *Store) running() context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.up
}

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	up := s.running()
	if up.Err() != nil {
		return nil, driver.ErrUnavailable
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(up, cancel)()
	h, err := s.Store.Acquire(ctx, r)
	if err != nil && up.Err() != nil {
		err = driver.ErrUnavailable
	}
	return h, err
}

// Renew implements [driver.Store].
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	if s.running().Err() != nil {
		errs := make([]error, len(holds))
		for i := range errs {
			errs[i] = driver.ErrUnavailable
		}
		return errs
	}
	return s.Store.Renew(ctx, holds)
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if s.running().Err() != nil {
		return driver.ErrUnavailable
	}
	return s.Store.Release(ctx, h, delay)
}

// List implements [driver.Store].
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	if s.running().Err() != nil {
		return func(yield func(driver.LockInfo, error) bool) { yield(driver.LockInfo{}, driver.ErrUnavailable) }
	}
	return s.Store.List(ctx, prefix, exact)
}
