package helper

// This file serves schedulers such as ShedLock, which take and release a job's lock in separate calls, and extend it
// by themselves.

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/jobs"
)

const (
	minRecordDelay = 200 * time.Millisecond
	maxRecordDelay = time.Minute
)

// renew performs "renew".
func (c *client) renew(ctx context.Context, b *backend, r *request) error {
	sub := c.session.find(r.Lease)
	if sub == nil || sub.lease.Load() == nil {
		return holdfast.ErrReleased
	}
	if err := sub.remote.Extend(ctx, r.TTL.Duration()); err != nil {
		return err
	}
	recordsTTL := sub.recording != nil && sub.call.request.Manual && sub.call.request.HoldAtMost == 0
	if recordsTTL && !sub.limitCleared.Swap(true) {
		go clearRecordedLimit(b.jobs, sub.lease.Load())
	}
	return nil
}

// clearRecordedLimit removes the maximum hold time from the record of a run that has extended its lease. The run would
// otherwise count as hung after its first TTL. Its start may not be recorded yet, so this tries until the lease ends.
func clearRecordedLimit(registry *jobs.Registry, lease *holdfast.Lease) {
	isOwn := func(run jobs.Run) bool { return run.Token == lease.Token() && run.Outcome == jobs.InProgress }
	backoff := retry.Backoff{Min: minRecordDelay, Max: maxRecordDelay}
	for backoff.Sleep(lease.Context()) {
		// Canceling a request can cost a connection, so these do not end with the lease.
		job, err := registry.Get(context.Background(), lease.Name())
		if errors.Is(err, holdfast.ErrUnsupported) {
			return
		}
		i := slices.IndexFunc(job.Runs, isOwn)
		if i < 0 {
			continue
		}
		run := job.Runs[i]
		run.HoldAtMost = 0
		if registry.Save(context.Background(), lease.Name(), run) == nil {
			return
		}
	}
}

// finishRecording records the end of the run, if the lock is recorded as one.
func (sub *subcall) finishRecording(end *request) {
	switch {
	case sub.recording == nil:
	case end.Error == nil:
		sub.recording.Finish(jobs.ErrNoOutcome)
	default:
		sub.recording.Finish(workError(*end.Error))
	}
}
