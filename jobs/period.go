package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/engine/acquireopts"
	"github.com/holdfast-go/holdfast/internal/engine/runrecord"
	"github.com/holdfast-go/holdfast/internal/format/validate"
	"github.com/holdfast-go/holdfast/once"
)

// PeriodWait is the default wait of [Registry.DoOnce]. With the default TTL, it outlasts the locks of a host that has
// just crashed.
const PeriodWait = time.Minute

// recordWait is how long DoOnce waits for the job's record, so that its caller can exit. It outlasts the delay before
// a retry, because no later run corrects the record of a period that is done.
const recordWait = 2 * maxRetryDelay

// ErrDone means that [Registry.DoOnce] skipped a job because it has already succeeded in the period.
var ErrDone = errors.New("already succeeded")

// errRunFailed tells [once.Do] to leave a period open. The job's own error might match [once.ErrNoEffect].
var errRunFailed = errors.New("the run failed")

// DoOnce is like [Registry.Do], but skips the job if it has already succeeded in period p, on any host. Call it several
// times in each period, so that a later call makes up for a run that failed, crashed or could not start. Use it only
// for a job that is safe to try again after it has done part of its work.
//
// The job succeeds if fn returns nil, so fn must return an error if it stops early, as when its context is canceled.
// If the lock was lost, DoOnce reports that, but the success counts unless another call has taken over. It is
// remembered under [Period.Key] for two periods and an hour. Within fn, [once.Interruptions] returns the number of
// earlier runs in the period.
//
// DoOnce takes the period's lock and then the job's. It blocks for up to [PeriodWait] for each, while another host has
// it or the store is unavailable or paused. With a longer TTL, pass a longer [holdfast.Wait]. If fn hangs, the period's
// lock outlasts [holdfast.HoldAtMost] by up to that wait. After fn has returned, DoOnce blocks as [once.Do] does, and
// for up to 20 seconds more if the run cannot be added to the job's record.
//
// Besides the errors of Do, the result can match:
//
//   - [ErrDone] if the job has already succeeded, or [holdfast.ErrHeld] if another host is still running it. Neither is
//     a failure, and neither is recorded as a run.
//   - [once.ErrNotRecorded] if fn succeeded but that could not be stored, so a later call may repeat it.
//   - [holdfast.ErrInvalid] for an invalid period, a minimum hold time, or a lock that is not exclusive.
//   - [holdfast.ErrUnsupported] if the store has a fallback or cannot keep results. In a test with an in-memory store,
//     set [Options.Results] to [once.NewMemoryStore].
func (r *Registry) DoOnce(
	ctx context.Context, name string, p Period, fn func(context.Context) error, opts ...holdfast.AcquireOption,
) error {
	opts = append([]holdfast.AcquireOption{holdfast.Wait(PeriodWait), asJob}, opts...)
	var options acquireopts.Options
	for _, opt := range opts {
		opt(&options)
	}
	key, err := p.Key(name)
	if err := errors.Join(err, validate.Name(name), checkPeriodOptions(&options)); err != nil {
		return err
	}

	waitLeft := runrecord.Countdown(options.Wait)
	results, err := r.awaitResults(ctx, options.Wait)
	if err != nil {
		return err
	}
	runner := &once.Runner{Locks: r.locks, Results: results, Retention: p.retention()}
	periodOpts := append(slices.Clip(opts), holdfast.Wait(waitLeft()))
	if options.HoldAtMost > 0 {
		// The period's lock is also held during the wait for the job's. The cap prevents an overflow.
		periodOpts = append(periodOpts, holdfast.HoldAtMost(options.HoldAtMost+min(options.Wait, validate.MaxExpect)))
	}

	run := &periodRun{registry: r, name: name, expect: p.expectation(), fn: fn, opts: opts}
	_, err = once.Do(ctx, runner, key, run.do, periodOpts...)
	run.awaitRecord(ctx)
	switch {
	case run.succeeded:
		return cmp.Or(err, run.err)
	case run.err != nil:
		return run.err
	case err != nil:
		return err
	}
	return fmt.Errorf("%s has %w", key, ErrDone)
}

func checkPeriodOptions(o *acquireopts.Options) error {
	const subject = "a job that succeeds once in each period"
	switch {
	case o.Scheduled || o.HoldAtLeast != 0:
		return fmt.Errorf("%w minimum hold time %v: it would block the retries of %s; remove Scheduled and HoldAtLeast",
			holdfast.ErrInvalid, o.HoldAtLeast, subject)
	case o.Shared || o.Limit > driver.ExclusiveLimit:
		return fmt.Errorf("%w lock mode: %s needs an exclusive lock; remove Shared and Limit", holdfast.ErrInvalid, subject)
	}
	return nil
}

// awaitResults returns the result store for periods. While that cannot be opened, it retries for the given time.
func (r *Registry) awaitResults(ctx context.Context, wait time.Duration) (results once.ResultStore, err error) {
	retrying, cancel := context.WithTimeout(ctx, max(wait, driver.RequestTimeout))
	defer cancel()
	err = runrecord.Retry(retrying, func() (err error) {
		results, err = r.openResults(ctx)
		if r.locks.Info().Fallback { // read afterward, because that call may have opened the store
			return fmt.Errorf("%w: with a fallback store, two hosts could run the job in one period; "+
				"use a client without a fallback", holdfast.ErrUnsupported)
		}
		return err
	})
	return results, errors.Join(err, ctx.Err())
}

// A periodRun is an attempt at a job by the host that has the period's lock. It also takes the job's own lock, so that
// it cannot overlap with a run of another period, or with one that was started by hand.
type periodRun struct {
	registry *Registry
	name     string
	expect   time.Duration
	fn       func(context.Context) error
	opts     []holdfast.AcquireOption

	recording *Recording // nil unless fn was called
	succeeded bool       // fn returned nil
	err       error      // from fn or the job's lock
}

// do runs the job, and returns what [once.Do] should record for the period.
func (run *periodRun) do(ctx context.Context) (any, error) {
	run.err = run.registry.locks.Do(ctx, run.name, func(ctx context.Context) error {
		run.recording = run.registry.Start(holdfast.FromContext(ctx), run.name, run.expect)
		err := run.recording.Run(func() error { return run.fn(ctx) })
		run.succeeded = err == nil
		return asFailure(err)
	}, run.opts...)

	if run.succeeded {
		return nil, nil // even if the lock was lost, because repeating finished work would only do more harm
	}
	if run.recording == nil {
		return nil, once.ErrNoEffect
	}
	if cause := context.Cause(ctx); cause != nil && !errors.Is(run.err, cause) {
		run.err = errors.Join(run.err, cause) // the job may have stopped because the period's lock was lost
	}
	return nil, errRunFailed
}

func (run *periodRun) awaitRecord(ctx context.Context) {
	if run.recording == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordWait)
	defer cancel()
	_ = run.recording.Wait(ctx) // recording is best effort, and logs its own failure
}
