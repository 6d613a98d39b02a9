package gocronlock

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/holdfast-go/holdfast"
)

// Locker implements [gocron.Locker]. Each job uses the lock that has the job's name, so set one with [gocron.WithName].
// A Locker is safe for concurrent use.
type Locker struct {
	client  *holdfast.Client
	opts    []holdfast.AcquireOption
	running sync.Map // job name to *holdfast.Lease
}

// NewLocker returns a Locker that acquires locks from client with the given options.
//
// Each lock stays taken for at least the duration atLeast, so that a scheduler whose tick comes slightly later does not
// repeat a short job. It must be more than twice the skew between the schedulers, and less than half of the shortest
// job period. See [holdfast.Scheduled].
func NewLocker(client *holdfast.Client, atLeast time.Duration, opts ...holdfast.AcquireOption) *Locker {
	scheduled := []holdfast.AcquireOption{holdfast.Scheduled(atLeast)}
	return &Locker{client: client, opts: slices.Concat(scheduled, opts)}
}

// Lock acquires the job's lock, which is then renewed until gocron unlocks it. It does not wait for another holder,
// but blocks for up to half of the minimum hold time, and at least 3 seconds, while the store is unavailable. It
// also waits out a pause; see [holdfast.ErrPaused].
//
// It returns the errors of [holdfast.Client.TryAcquire]. gocron skips the run after any error, so use
// [gocron.AfterLockError] to log those that do not match [holdfast.ErrHeld].
func (l *Locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	lease, err := l.client.TryAcquire(ctx, job, l.opts...)
	if err != nil {
		return nil, err
	}
	l.running.Store(job, lease)
	return jobLock{l, lease}, nil
}

// Lease returns the lease of the job's latest run on this Locker, or nil if that run has finished or there has been
// none. gocron does not cancel a task whose lock is lost, so a long task should call Lease when it starts and stop once
// the lease's context is done.
func (l *Locker) Lease(job string) *holdfast.Lease {
	value, _ := l.running.Load(job)
	lease, _ := value.(*holdfast.Lease)
	return lease
}

type jobLock struct {
	locker *Locker
	lease  *holdfast.Lease
}

func (l jobLock) Unlock(context.Context) error {
	l.locker.running.CompareAndDelete(l.lease.Name(), l.lease)
	return l.lease.Release()
}
