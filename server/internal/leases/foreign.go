package leases

import (
	"context"
	"errors"
	"sync"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// newExplainer returns a function that turns the store's [driver.ErrLost] into [wire.ErrOtherStore] if the lease may
// be valid on another store, and returns any other result unchanged. However many leases it sees, it asks for the
// store's ID at most twice.
func (m *Manager) newExplainer(ctx context.Context, caller *auth.Caller) func(*Lease, error) error {
	store := m.svc.StoreID
	await := sync.OnceFunc(func() { store.Await(ctx) })
	refresh := sync.OnceFunc(func() { store.Refresh(ctx) })
	return func(l *Lease, err error) error {
		if !errors.Is(err, driver.ErrLost) {
			return err
		}
		await()
		if !store.MayBeElsewhere(l.origin, l.hold.TTL) {
			return err
		}
		refresh() // another daemon may just have given this store a new ID
		if !store.MayBeElsewhere(l.origin, l.hold.TTL) {
			return err
		}
		return store.Reject(caller, l.origin.Store)
	}
}

// CheckStore returns an error matching [wire.ErrOtherStore] if l belongs to another store, and one matching
// [driver.ErrUnavailable] if it cannot tell. It contacts the store only if l has an unfamiliar store ID.
func (m *Manager) CheckStore(ctx context.Context, caller *auth.Caller, l *Lease) error {
	m.svc.StoreID.Await(ctx)
	if !m.svc.StoreID.MayBeElsewhere(l.origin, l.hold.TTL) {
		return nil
	}
	// The store may have lost its ID and kept the lease.
	_, err := m.Renew(ctx, caller, l.ID(), 0)
	if errors.Is(err, driver.ErrUnavailable) {
		return err
	}
	return nil
}
