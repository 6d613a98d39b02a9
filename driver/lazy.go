package driver

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync/atomic"
	"time"
)

const reopenInterval = time.Second

// OpenLazy calls open and returns its result, unless it fails with [ErrUnavailable]. In that case OpenLazy returns a
// store that calls open again when it is used, at most once a second. Until a call succeeds, the store's methods
// return the latest error and its Info is the zero value.
func OpenLazy(ctx context.Context, open func(context.Context) (Store, error)) (Store, error) {
	s, err := open(ctx)
	if !errors.Is(err, ErrUnavailable) {
		return s, err
	}
	return &lazyStore{open: open, opening: make(chan struct{}, 1), err: err, retryAt: Now().Add(reopenInterval)}, nil
}

type lazyStore struct {
	open  func(context.Context) (Store, error)
	store atomic.Pointer[Store] // nil until open succeeds

	opening chan struct{} // a cancelable mutex for the fields below
	err     error
	retryAt Instant
}

func (l *lazyStore) get(ctx context.Context) (Store, error) {
	if s := l.store.Load(); s != nil {
		return *s, nil
	}
	select {
	case l.opening <- struct{}{}:
		defer func() { <-l.opening }()
	case <-ctx.Done():
		return nil, errors.Join(ErrUnavailable, ctx.Err())
	}
	if l.err != nil && Now() >= l.retryAt {
		s, err := l.open(ctx)
		if err == nil {
			l.store.Store(&s)
		}
		l.err, l.retryAt = err, Now().Add(reopenInterval)
	}
	if l.err != nil {
		return nil, l.err
	}
	return *l.store.Load(), nil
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
	// The caller may have chosen its batch size before the store's limit was known.
	var errs []error
	for batch := range slices.Chunk(holds, max(s.Info().MaxRenewBatch, 1)) {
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

func (l *lazyStore) Info() Info {
	if s := l.store.Load(); s != nil {
		return (*s).Info()
	}
	return Info{}
}

func (l *lazyStore) Close() error {
	l.opening <- struct{}{}
	defer func() { <-l.opening }()
	l.retryAt = Never
	if s := l.store.Load(); s != nil {
		return (*s).Close()
	}
	return nil
}
