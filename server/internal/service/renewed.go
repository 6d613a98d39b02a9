package service

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

// AcquireRenewed obtains a lease that the daemon renews itself, waiting for up to the given time.
func (s *Service) AcquireRenewed(
	ctx context.Context, name string, wait time.Duration, opts ...holdfast.AcquireOption,
) (*holdfast.Lease, error) {
	opts = append([]holdfast.AcquireOption{holdfast.Wait(wait)}, opts...)
	lease, err := s.Locks.Acquire(ctx, name, opts...)
	if wait == 0 && errors.Is(err, driver.ErrHeld) {
		// A client that holds the lock answers a single attempt by itself, and learns of a forced release only at its
		// next renewal. An operator who has just broken a lock expects it to be free.
		if errors.Is(s.renewHolder(ctx, name), driver.ErrLost) {
			lease, err = s.Locks.Acquire(ctx, name, opts...)
		}
	}
	if err != nil {
		return nil, err
	}
	s.renewed.Store(name, lease)
	context.AfterFunc(lease.Context(), func() { s.renewed.CompareAndDelete(name, lease) })
	return lease, nil
}

// renewHolder confirms this daemon's lease on the named lock with the store. It returns nil if there is none.
func (s *Service) renewHolder(ctx context.Context, name string) error {
	value, _ := s.renewed.Load(name)
	holder, ok := value.(*holdfast.Lease)
	if !ok {
		return nil
	}
	return holder.Renew(ctx)
}
