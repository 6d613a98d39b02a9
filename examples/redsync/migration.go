// Package migration shows the three versions of a service that moves from redsync to Holdfast without downtime. Each
// version excludes the next one, but the first does not exclude the last. See
// https://github.com/holdfast-go/holdfast/blob/main/docs/guides/migrating.md.
package migration

import (
	"context"

	"github.com/go-redsync/redsync/v4"

	"github.com/holdfast-go/holdfast"
)

type service struct {
	redsync *redsync.Redsync
	locks   *holdfast.Client
}

// withOldLock is the original version.
func (s *service) withOldLock(ctx context.Context, name string, work func(context.Context) error) error {
	mutex := s.redsync.NewMutex(name)
	if err := mutex.LockContext(ctx); err != nil {
		return err
	}
	defer func() { _, _ = mutex.Unlock() }()

	// The old lock is not renewed, so both the work and any wait for the new lock must end before it expires.
	ctx, cancel := context.WithDeadline(ctx, mutex.Until())
	defer cancel()
	return work(ctx)
}

// withBothLocks is the first deploy.
func (s *service) withBothLocks(ctx context.Context, name string, work func(context.Context) error) error {
	return s.withOldLock(ctx, name, func(ctx context.Context) error {
		return s.locks.Do(ctx, name, work)
	})
}

// withNewLock is the second deploy.
func (s *service) withNewLock(ctx context.Context, name string, work func(context.Context) error) error {
	return s.locks.Do(ctx, name, work)
}
