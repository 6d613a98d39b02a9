package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
	"weak"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

// ErrRetryBlocked means that a job was not started, because the minimum hold time of its own failed run keeps the lock.
// This is no skip, which whatever retries the job would take for a success. It applies only to the client that made
// the failed run, so for other processes the start is an ordinary skip.
var ErrRetryBlocked = errors.New("the minimum hold time of a failed run blocks this retry, " +
	"and a later one would repeat the whole job; retry inside the job, or run it once per period instead")

// failedRuns has a *Run for each jobKey whose latest run has failed, while that may still keep the lock. It is no part
// of a Registry, because a program may create one for each attempt.
var failedRuns sync.Map

type jobKey struct {
	client weak.Pointer[holdfast.Client]
	name   string
}

func (r *Registry) jobKey(name string) jobKey { return jobKey{weak.Make(r.locks), name} }

func (r *Registry) forgetFailure(name string) { failedRuns.Delete(r.jobKey(name)) }

// rememberFailure keeps a run that has failed with err for as long as it may have the lock.
func (r *Registry) rememberFailure(run Run, err error) {
	key := r.jobKey(run.Lock)
	run.Detail = summarize(err.Error())
	failedRuns.Store(key, &run)

	// Some stores round the minimum up, and a lock that was lost outlasts its lease by a moment.
	left := max(run.HoldAtLeast.Duration()-time.Since(run.Started), 0) + driver.RequestTimeout
	time.AfterFunc(left, func() { failedRuns.CompareAndDelete(key, &run) })
}

// checkSkip returns [ErrRetryBlocked] if the holder that has caused a skip is this client's own failed run.
func (r *Registry) checkSkip(ctx context.Context, skip Result) error {
	found, _ := failedRuns.Load(r.jobKey(skip.Lock))
	run, failed := found.(*Run)
	if !failed || !r.stillHasLock(ctx, run, skip.Holder) {
		return nil
	}
	return fmt.Errorf("job %.200q: %w; that run failed with: %s", skip.Lock, ErrRetryBlocked, run.Detail)
}

// stillHasLock reports whether run is the holder that an acquire has just met, whose label may be unknown. Hosts can
// have the same label, so this prefers to look up the holder's token.
func (r *Registry) stillHasLock(ctx context.Context, run *Run, holderLabel string) bool {
	holders, err := holdersOf(ctx, r.locks, r.locks.Prefix()+run.Lock)
	switch {
	case len(holders) > 0:
		return slices.ContainsFunc(holders, run.wasGranted)
	case holderLabel != "":
		return run.wasGranted(holdfast.Contender{Label: holderLabel})
	}
	// A store without lookups leaves the minimum to the client, which would have named its own holder. On any other,
	// the holder has gone since or cannot be looked up now, and an error does less harm than a false success.
	return !errors.Is(err, holdfast.ErrUnsupported)
}
