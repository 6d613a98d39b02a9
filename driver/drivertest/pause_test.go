package drivertest

import (
	"context"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

var errPaused = &driver.PausedError{Reason: "the test simulates a failover", Remaining: time.Minute}

// A pausableStore adds pauses to an in-memory store. That store keeps granting, so a pause hides its new grants.
type pausableStore struct {
	driver.Store
	holders atomic.Pointer[[]string] // the owners that held a lock when the pause began; nil if there is no pause
}

func (s *pausableStore) pauseGrants() (resume func()) {
	var owners []string
	for lock := range s.Store.List(context.Background(), "", false) {
		for _, holder := range lock.Holders {
			owners = append(owners, holder.Owner)
		}
	}
	s.holders.Store(&owners)
	return func() { s.holders.Store(nil) }
}

func (s *pausableStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	h, err := s.Store.Acquire(ctx, r)
	holders := s.holders.Load()
	if err != nil || holders == nil {
		return h, err
	}
	if !r.Wait && !slices.Contains(*holders, r.Owner) {
		_ = s.Release(ctx, h, 0)
	}
	return nil, errPaused
}

func (s *pausableStore) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	holders := s.holders.Load()
	if holders == nil {
		return s.Store.List(ctx, prefix, exact)
	}
	return func(yield func(driver.LockInfo, error) bool) {
		for lock, err := range s.Store.List(ctx, prefix, exact) {
			if len(lock.Holders) > 0 && !slices.Contains(*holders, lock.Holders[0].Owner) {
				lock.Waiters = slices.Concat(lock.Holders, lock.Waiters)
				lock.Holders = nil
			}
			if !yield(lock, err) {
				return
			}
		}
		yield(driver.LockInfo{Pause: errPaused}, nil)
	}
}
