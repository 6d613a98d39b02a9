package leases

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

const (
	// runEndWait is how long a release waits for the record. A reader that finds the lock released before the end is
	// recorded takes the run for interrupted.
	runEndWait = time.Second

	runRetryTime = time.Minute
)

// RecordRun records l as a run of the job that has the lock's name, unless job is nil. It does not block, and a failure
// is only logged.
func (m *Manager) RecordRun(ctx context.Context, caller *auth.Caller, l *Lease, job *wire.JobState) {
	if job == nil {
		return
	}
	run := l.run(job)
	m.svc.Go(func() { _ = m.saveRun(ctx, caller, l, run) })
}

// recordEnd is like RecordRun, but waits briefly for the record, and returns a warning if that has failed by then.
func (m *Manager) recordEnd(ctx context.Context, caller *auth.Caller, l *Lease, job *wire.JobState) (warning string) {
	if job == nil {
		return ""
	}
	run := l.run(job)
	result := make(chan error, 1)
	m.svc.GoAndWait(runEndWait, func() { result <- m.saveRun(ctx, caller, l, run) })
	select {
	case err := <-result:
		if err != nil {
			return "cannot record the job's run: " + err.Error()
		}
	default:
	}
	return ""
}

// run describes the lease as a job's run, as of now. The lease ID supplies its identity and its start, so any daemon
// can complete a record that another has begun.
func (l *Lease) run(job *wire.JobState) *jobs.Run {
	now := time.Now()
	run := &jobs.Run{
		ID: l.GrantID(), Label: l.hold.Label, Token: l.Token(), Started: cmp.Or(l.origin.GrantedAt, now),
		Outcome: cmp.Or(jobs.Outcome(job.Outcome), jobs.InProgress), Detail: job.Detail,
		Expect: job.Expect, HoldAtLeast: job.HoldAtLeast, HoldAtMost: job.HoldAtMost,
	}
	if run.Outcome != jobs.InProgress {
		// The granting daemon's clock may be ahead of this one's.
		run.Ended = run.Started.Add(max(now.Sub(run.Started), 0))
	}
	return run
}

// saveRun makes one attempt to record a run, and leaves further ones to the retry queue. It logs and returns the
// attempt's error if the user should hear of it.
func (m *Manager) saveRun(ctx context.Context, caller *auth.Caller, l *Lease, run *jobs.Run) error {
	ctx = context.WithoutCancel(ctx) // the attempt outlasts the request
	save := func(ctx context.Context) error {
		err := m.svc.SaveJobRun(ctx, caller, l.Name(), run)
		if errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
		}
		return err
	}
	err := save(ctx)
	retry := errors.Is(err, driver.ErrUnavailable)
	if retry {
		kind := runEndTask
		if run.Outcome == jobs.InProgress {
			kind = runStartTask
		}
		m.retriesOf(caller).add(task{kind: kind, id: run.ID}, runRetryTime, save)
	}
	switch {
	case err == nil, errors.Is(err, driver.ErrOverloaded): // overload only delays the record
		return nil
	case errors.Is(err, driver.ErrUnsupported) && run.Expect == 0: // nobody has asked for the job to be monitored
		return nil
	}
	m.svc.Log.Warn("cannot record the job's run", "job", l.Name(), "retrying", retry, "error", err)
	return err
}
