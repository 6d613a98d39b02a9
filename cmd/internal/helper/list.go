package helper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/validate"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/jobs"
)

const (
	defaultListLimit = 1000

	// maxListLimit bounds the line of a listing, behind which the application's news of its renewals has to wait.
	maxListLimit = 10_000

	// maxScans is how many listings of a client run at once. Its renewals may share a connection with them.
	maxScans = 4
)

// A jobInfo is a row of "holdfast jobs". Its times are Unix times.
type jobInfo struct {
	Name        string     `json:"name"`
	State       jobs.State `json:"state"`
	LastSuccess int64      `json:"last_success_ms,omitempty"`

	// These describe the latest run.
	Started  int64        `json:"started_ms"`
	Duration wire.Millis  `json:"duration_ms"`
	Outcome  jobs.Outcome `json:"outcome"`
	Label    string       `json:"label"`
	Detail   string       `json:"detail"`
}

func newJobInfo(job *jobs.Job) jobInfo {
	run := &job.Runs[0]
	info := jobInfo{
		Name: job.Name, State: job.State, Started: run.Started.UnixMilli(), Duration: wire.WholeMillis(run.Duration()),
		Outcome: run.Outcome, Label: run.Label, Detail: run.Detail,
	}
	if !job.LastSuccess.IsZero() {
		info.LastSuccess = job.LastSuccess.UnixMilli()
	}
	return info
}

// listLocks performs "list_locks".
func (c *client) listLocks(ctx context.Context, b *backend, r *request, done *event) error {
	list, err := newListing(r, func(lock wire.Lock) string { return lock.Name })
	if err != nil {
		return err
	}
	if err := c.scans.Acquire(ctx, 1); err != nil {
		return context.Cause(ctx)
	}
	defer c.scans.Release(1)
	for info, err := range b.locks.List(ctx, r.Prefix) {
		if pause, paused := errors.AsType[*holdfast.PausedError](err); paused {
			done.Paused = wire.NewPause(pause)
			break
		}
		if err != nil {
			// The wrapper would present the prefix as the name of a lock.
			return fmt.Errorf("cannot list the locks: %w", cmp.Or(context.Cause(ctx), errors.Unwrap(err), err))
		}
		c.noteOutcome(nil) // so that a scan that outlasts the timeout is no outage
		list.add(wire.NewLock(&info))
	}
	done.Locks, done.More = list.result()
	return nil
}

// listJobs performs "list_jobs".
func (c *client) listJobs(ctx context.Context, b *backend, r *request, done *event) error {
	list, err := newListing(r, func(job jobInfo) string { return job.Name })
	if err != nil {
		return err
	}
	if err := c.scans.Acquire(ctx, 1); err != nil {
		return context.Cause(ctx)
	}
	defer c.scans.Release(1)
	for job, err := range b.jobs.List(ctx, r.Prefix) {
		if errors.Is(err, holdfast.ErrUnsupported) {
			return fmt.Errorf("this store keeps no job records: %w", err)
		}
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		c.noteOutcome(nil)
		list.add(newJobInfo(&job))
	}
	done.Jobs, done.More = list.result()
	return nil
}

// A listing keeps the entries of a scan whose names sort first, as the first page from a daemon does. A store yields
// them in any order, and reports a pause last, so the scan cannot stop at the limit.
type listing[T any] struct {
	limit   int
	name    func(T) string
	entries []T
	more    bool // entries have been dropped
}

func newListing[T any](r *request, name func(T) string) (*listing[T], error) {
	if r.Limit < 0 || r.Limit > maxListLimit {
		return nil, fmt.Errorf("%w limit %d: must be from 1 to %d", holdfast.ErrInvalid, r.Limit, maxListLimit)
	}
	if err := validate.Text("prefix", r.Prefix, driver.MaxNameLen); err != nil {
		return nil, err
	}
	return &listing[T]{limit: cmp.Or(r.Limit, defaultListLimit), name: name}, nil
}

func (l *listing[T]) add(entry T) {
	l.entries = append(l.entries, entry)
	if len(l.entries) >= 2*l.limit {
		l.trim()
	}
}

func (l *listing[T]) result() (entries []T, more bool) {
	l.trim()
	return l.entries, l.more
}

// trim sorts the entries, and drops those that the scan has repeated or that are beyond the limit.
func (l *listing[T]) trim() {
	slices.SortFunc(l.entries, func(a, b T) int { return cmp.Compare(l.name(a), l.name(b)) })
	l.entries = slices.CompactFunc(l.entries, func(a, b T) bool { return l.name(a) == l.name(b) })
	if len(l.entries) > l.limit {
		l.entries = l.entries[:l.limit]
		l.more = true
	}
}
