// Package lazystore lets a program start while its store is unavailable or unsafe, by opening it on first use.
package lazystore

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/recheck"
)

// reopenInterval separates the attempts to open a store that rejects this client, so that it does not get a login for
// every request. There is no such delay in an outage, because a stale error would then cause a needless fallback.
const reopenInterval = time.Second

// Open implements holdfast.OpenLazy, for the packages that holdfast depends on and those that do not depend on it.
func Open(ctx context.Context, open func(context.Context) (driver.Store, error)) (driver.Store, error) {
	s, err := open(ctx)
	if !errors.Is(err, driver.ErrUnavailable) {
		return s, err
	}
	return newLazyStore(open, err), nil
}

// UntilSafe takes ownership of a store that was opened in spite of its [driver.Info.Refusal], and returns one that
// grants nothing until open succeeds. Each Acquire calls open as for [Open], and returns its error. Meanwhile the
// refused store serves every other request, so that work which is under way keeps its locks and can record its results.
func UntilSafe(refused driver.Store, open func(context.Context) (driver.Store, error)) driver.Store {
	info := refused.Info()
	l := newLazyStore(open, info.Refusal())
	l.refused = refused
	return l
}

func newLazyStore(open func(context.Context) (driver.Store, error), err error) *lazyStore {
	l := &lazyStore{open: open, err: err, retryAt: driver.Now()}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// Underlying returns the store that normally serves the requests to s, for access to its optional features. That is s
// itself, unless s wraps another store and has an Unwrap method like that of package fallback. Underlying opens a store
// from [Open] if necessary, and returns the error if that fails.
func Underlying(ctx context.Context, s driver.Store) (driver.Store, error) {
	switch s := s.(type) {
	case *lazyStore:
		opened, err := s.get(ctx)
		if err != nil {
			return nil, err
		}
		return Underlying(ctx, opened)
	case interface{ Unwrap() driver.Store }:
		return Underlying(ctx, s.Unwrap())
	}
	return s, nil
}

type lazyStore struct {
	open  func(context.Context) (driver.Store, error)
	store atomic.Pointer[driver.Store] // nil until open succeeds

	// refused is nil except for [UntilSafe]. It stays open to the end, because its result store may be in use.
	refused driver.Store

	// Opening takes many round trips, so it must not depend on the patience of the caller that happens to start it.
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu      sync.Mutex
	opening chan struct{}  // closed when the latest call to open ends
	err     error          // from the latest call to open that failed
	retryAt driver.Instant // when the next call to open is due; never, unless the latest one has failed
}

// get returns the store for a request that grants nothing, opening it if necessary.
func (l *lazyStore) get(ctx context.Context) (driver.Store, error) {
	if l.refused != nil && l.store.Load() == nil {
		return l.refused, nil
	}
	return l.getOpened(ctx)
}

// getOpened returns the result of open, calling that if necessary.
func (l *lazyStore) getOpened(ctx context.Context) (driver.Store, error) {
	if s := l.store.Load(); s != nil {
		return *s, nil
	}
	select {
	case <-l.startOpening():
	case <-ctx.Done():
	}
	if s := l.store.Load(); s != nil {
		return *s, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return nil, l.err
}

// startOpening returns the channel of the latest call to open, after starting one if it is due.
func (l *lazyStore) startOpening() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if driver.Now() >= l.retryAt {
		l.retryAt = driver.Never
		l.opening = make(chan struct{})
		l.wg.Go(l.reopen)
	}
	return l.opening
}

func (l *lazyStore) reopen() {
	s, err := l.open(l.ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	defer close(l.opening)
	if err != nil {
		l.err = err
		l.retryAt = driver.Now()
		if !driver.IsOutage(err) {
			l.retryAt = l.retryAt.Add(reopenInterval)
		}
		return
	}
	l.store.Store(&s)
}

func (l *lazyStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	s, err := l.getOpened(ctx)
	if err != nil {
		return nil, err
	}
	return s.Acquire(ctx, r)
}

func (l *lazyStore) Renew(ctx context.Context, holds []*driver.Hold) []error {
	s, err := l.get(ctx)
	if err != nil {
		return slices.Repeat([]error{err}, len(holds))
	}
	// The caller may have chosen its batch size before the store's limit was known.
	var errs []error
	for batch := range slices.Chunk(holds, max(s.Info().MaxRenewBatch, 1)) {
		errs = append(errs, s.Renew(ctx, batch)...)
	}
	return errs
}

func (l *lazyStore) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	s, err := l.get(ctx)
	if err != nil {
		return err
	}
	return s.Release(ctx, h, delay)
}

func (l *lazyStore) Break(ctx context.Context, r *driver.BreakRequest) error {
	s, err := l.get(ctx)
	if err != nil {
		return err
	}
	return s.Break(ctx, r)
}

func (l *lazyStore) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	s, err := l.get(ctx)
	if err != nil {
		return func(yield func(driver.LockInfo, error) bool) { yield(driver.LockInfo{}, err) }
	}
	return s.List(ctx, prefix, exact)
}

func (l *lazyStore) Info() driver.Info {
	if s := l.store.Load(); s != nil {
		return (*s).Info()
	}
	if l.refused != nil {
		return l.refused.Info()
	}
	return driver.Info{Name: "unavailable store", Unopened: true}
}

// Recheck implements [recheck.Store]. It opens nothing.
func (l *lazyStore) Recheck(ctx context.Context) error {
	err := recheck.Settings(ctx, l.refused)
	if s := l.store.Load(); s != nil {
		return errors.Join(err, recheck.Settings(ctx, *s))
	}
	return err
}

func (l *lazyStore) Close() error {
	l.cancel()
	l.wg.Wait()
	var err error
	if l.refused != nil {
		err = l.refused.Close()
	}
	if s := l.store.Load(); s != nil {
		return errors.Join(err, (*s).Close())
	}
	return err
}
