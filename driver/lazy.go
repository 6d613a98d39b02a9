package driver

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"
)

// OpenLazy calls open. If that fails with ErrUnavailable, it gives a store that answers so, and calls open again when
// it is used, at most once a second. Its Info is empty until then.
func OpenLazy(ctx context.Context, open func(context.Context) (Store, error)) (Store, error) {
	s, err := open(ctx)
	if err == nil || !errors.Is(err, ErrUnavailable) {
		return s, err
	}
	return &lazyStore{open: open, err: err, next: Now().Add(time.Second)}, nil
}

type lazyStore struct {
	open func(context.Context) (Store, error)

	mu    sync.Mutex
	store Store
	err   error // of the last open
	next  Instant
}

func (l *lazyStore) get(ctx context.Context) (Store, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.store == nil && Now() >= l.next {
		l.store, l.err = l.open(ctx)
		l.next = Now().Add(time.Second)
	}
	return l.store, l.err
}

func (l *lazyStore) Acquire(ctx context.Context, r *Request) (*Hold, error) {
	s, err := l.get(ctx)
	if err != nil {
		return nil, err
	}
	return s.Acquire(ctx, r)
}

func (l *lazyStore) Renew(ctx context.Context, holds []*Hold) []error {
	s, err := l.get(ctx)
	if err != nil {
		return slices.Repeat([]error{err}, len(holds))
	}
	var errs []error
	for batch := range slices.Chunk(holds, max(s.Info().MaxRenewBatch, 1)) { // the caller may not have known it
		errs = append(errs, s.Renew(ctx, batch)...)
	}
	return errs
}

func (l *lazyStore) Release(ctx context.Context, h *Hold, delay time.Duration) error {
	s, err := l.get(ctx)
	if err != nil {
		return err
	}
	return s.Release(ctx, h, delay)
}

func (l *lazyStore) List(ctx context.Context, prefix string, exact bool) iter.Seq2[LockInfo, error] {
	s, err := l.get(ctx)
	if err != nil {
		return func(yield func(LockInfo, error) bool) { yield(LockInfo{}, err) }
	}
	return s.List(ctx, prefix, exact)
}

// opened gives the store if it is open. It does not wait for one that is being opened.
func (l *lazyStore) opened() Store {
	if !l.mu.TryLock() {
		return nil
	}
	defer l.mu.Unlock()
	return l.store
}

func (l *lazyStore) Info() Info {
	if s := l.opened(); s != nil {
		return s.Info()
	}
	return Info{}
}

func (l *lazyStore) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next = Instant(1<<63 - 1) // nobody opens it again
	if l.store == nil {
		return nil
	}
	return l.store.Close()
}
