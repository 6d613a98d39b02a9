package gocronlock

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/jobs"
)

// Elector implements gocron.Elector. The first scheduler that has a job due becomes the leader, and remains the leader
// until it calls Close or loses its lock. An Elector is safe for concurrent use.
//
// Runs are skipped for up to one TTL after the leader crashes. A run can be repeated if the leader resigns between its
// own tick and another scheduler's.
type Elector struct {
	client  *holdfast.Client
	lock    string
	opts    []holdfast.AcquireOption
	records *jobs.Registry
	lease   atomic.Pointer[holdfast.Lease]

	// campaign is a cancelable mutex. It is held during an attempt, so that jobs that are due together all see its result.
	campaign   chan struct{}
	closed     bool
	failure    error // of the latest attempt
	finishedAt driver.Instant
}

// NewElector returns a candidate in the named election, which is the same one that [holdfast.Client.Lead] and
// [holdfast.Client.Leader] use. It does not contact the store.
func NewElector(client *holdfast.Client, name string, opts ...holdfast.AcquireOption) *Elector {
	return &Elector{
		client: client, lock: holdfast.LeaderPrefix + name, campaign: make(chan struct{}, 1), records: jobs.New(client, nil),
		opts: slices.Concat([]holdfast.AcquireOption{holdfast.Scheduled(0)}, opts),
	}
}

// IsLeader returns nil, without contacting the store, if this scheduler is the leader. Otherwise it makes one attempt
// to become the leader and returns the error from [holdfast.Client.TryAcquire]. If there is no leader and grants are
// paused, it blocks until the pause ends, so that runs are late rather than skipped. After Close, it returns
// [holdfast.ErrClosed].
func (e *Elector) IsLeader(ctx context.Context) error {
	start := driver.Now()
	select {
	case e.campaign <- struct{}{}:
		defer func() { <-e.campaign }()
	case <-ctx.Done():
		return fmt.Errorf("%w: an earlier attempt to become the leader is still running: %w",
			holdfast.ErrUnavailable, ctx.Err())
	}
	if e.closed {
		return holdfast.ErrClosed
	}
	if lease := e.Lease(); lease != nil && lease.Context().Err() == nil {
		return nil
	}
	if e.failure != nil && e.finishedAt > start {
		// With an attempt of their own, jobs would pile up behind the mutex during an outage and then run late.
		return e.failure
	}
	lease, err := e.client.TryAcquire(ctx, e.lock, e.opts...)
	e.finishedAt = driver.Now()
	e.failure = err
	if err == nil {
		e.lease.Store(lease)
	}
	return err
}

// Lease returns the lease of this scheduler's latest term, or nil if it has never been the leader. gocron does not
// cancel a task when leadership is lost, so a long task should call Lease when it starts and stop once the lease's
// context is done.
func (e *Elector) Lease() *holdfast.Lease { return e.lease.Load() }

// Task returns a task that calls fn and records the call as a run of the named job. gocron does not tell an elector
// which job is due, so other tasks are not recorded. The context that fn receives is canceled if leadership is lost or
// the scheduler shuts down. expect is the longest time between two of the job's starts, or 0; see
// [jobs.Registry.Start].
//
// If the scheduler does not use this Elector, the task returns [holdfast.ErrInvalid] without calling fn.
func (e *Elector) Task(job string, expect time.Duration, fn func(context.Context) error) gocron.Task {
	job = strings.Clone(job) // the task keeps it
	return gocron.NewTask(func(ctx context.Context) error {
		lease := e.Lease()
		if lease == nil {
			return fmt.Errorf("%w task %q: no election has been won; pass the elector to gocron.WithDistributedElector",
				holdfast.ErrInvalid, job)
		}
		return e.records.Start(lease, job, expect).Run(func() error { return runTask(ctx, lease, fn) })
	})
}

// Close withdraws from the election. If this scheduler is the leader, Close resigns and returns the error from
// [holdfast.Lease.Release]. Call it after the scheduler's jobs have stopped and before closing the client.
func (e *Elector) Close() error {
	e.campaign <- struct{}{}
	defer func() { <-e.campaign }()
	e.closed = true
	if lease := e.Lease(); lease != nil && lease.Valid() {
		return lease.Release()
	}
	return nil
}
