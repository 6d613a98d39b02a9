package holdfast

import (
	"context"
	"errors"
	"slices"
)

// Leases are locks that were acquired together.
type Leases struct {
	All []*Lease // by name

	ctx    context.Context
	cancel context.CancelCauseFunc
}

// AcquireAll takes all names or none. It takes them in the order of their text, so that callers who want some
// of the same names cannot wait for each other. Wait bounds the wait for each name.
func (c *Client) AcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Leases, error) {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	all := &Leases{}
	inner := ctx
	for _, name := range names {
		lease, err := c.acquire(inner, name, opts, false)
		if err != nil {
			_ = all.Release()
			return nil, err
		}
		all.All = append(all.All, lease)
		inner = context.WithValue(inner, leaseKey{}, lease)
	}
	if !all.Valid() { // one was lost while the next was waited for
		_ = all.Release()
		return c.AcquireAll(ctx, names, opts...)
	}
	all.ctx, all.cancel = context.WithCancelCause(context.WithoutCancel(inner))
	for _, lease := range all.All {
		context.AfterFunc(lease.ctx, func() { all.cancel(context.Cause(lease.ctx)) })
	}
	return all, nil
}

// Context ends when one of the locks is lost or released.
func (a *Leases) Context() context.Context { return a.ctx }

// Valid tells whether all locks are surely held at this moment.
func (a *Leases) Valid() bool {
	return !slices.ContainsFunc(a.All, func(l *Lease) bool { return !l.Valid() })
}

// Release releases all, the last first.
func (a *Leases) Release() error {
	var errs []error
	for _, lease := range slices.Backward(a.All) {
		errs = append(errs, lease.Release())
	}
	return errors.Join(errs...)
}
