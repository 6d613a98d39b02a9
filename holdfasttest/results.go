package holdfasttest

import (
	"context"
	"iter"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Results implements [driver.ResultProvider], so that packages once and jobs work as they do on a real store. All
// clients of s share the results, which are unavailable while s is down.
func (s *Store) Results(context.Context) (driver.ResultStore, error) {
	if s.isDown() {
		return nil, driver.ErrUnavailable
	}
	return resultStore{s.results, s}, nil
}

// A resultStore fails while its lock store is down.
type resultStore struct {
	driver.ResultStore
	locks *Store
}

func (r resultStore) Load(ctx context.Context, key string) (string, error) {
	if r.locks.isDown() {
		return "", driver.ErrUnavailable
	}
	return r.ResultStore.Load(ctx, key)
}

func (r resultStore) CompareAndSwap(ctx context.Context, key, old, value string, ttl time.Duration) (bool, error) {
	if r.locks.isDown() {
		return false, driver.ErrUnavailable
	}
	return r.ResultStore.CompareAndSwap(ctx, key, old, value, ttl)
}

func (r resultStore) CompareAndDelete(ctx context.Context, key, old string) (bool, error) {
	if r.locks.isDown() {
		return false, driver.ErrUnavailable
	}
	return r.ResultStore.CompareAndDelete(ctx, key, old)
}

func (r resultStore) Scan(ctx context.Context, prefix string) iter.Seq2[driver.ResultEntry, error] {
	if r.locks.isDown() {
		return func(yield func(driver.ResultEntry, error) bool) { yield(driver.ResultEntry{}, driver.ErrUnavailable) }
	}
	return r.ResultStore.Scan(ctx, prefix)
}
