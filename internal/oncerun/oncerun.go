// Package oncerun performs an idempotent call: it looks up the key, takes its lock, runs the work and records the
// outcome.
//
// Package once is its public API, and documents its behavior. The helper process uses it directly, because the results
// and payloads of other languages arrive encoded.
package oncerun

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/engine"
	"github.com/holdfast-go/holdfast/internal/runrecord"
)

// LockPrefix implements once.LockPrefix.
const LockPrefix = "once/"

// Runner has the settings of a call, which once.Runner describes.
type Runner struct {
	Locks       *engine.Client
	Results     driver.ResultStore
	Retention   time.Duration
	AtMostOnce  bool
	PayloadHash string // from runrecord.HashPayload, or "" to match any payload
}

// Work runs the caller's function and returns its result as JSON, or nil if the result cannot be encoded.
type Work func(context.Context) ([]byte, error)

// Logger returns the logger for warnings.
func (r *Runner) Logger() *slog.Logger {
	if r.Locks != nil && r.Locks.Logger() != nil {
		return r.Locks.Logger()
	}
	return slog.Default()
}

// NewAttempt returns an attempt to run key. The error matches [driver.ErrInvalid].
func (r *Runner) NewAttempt(key string) (*runrecord.Attempt, error) {
	if key == "" {
		return nil, fmt.Errorf("%w key: must not be empty", driver.ErrInvalid)
	}
	attempt := &runrecord.Attempt{
		Store: r.Results, Name: LockPrefix + key, RunID: rand.Text(),
		Payload: r.PayloadHash, Retention: r.Retention, AtMostOnce: r.AtMostOnce, RenewsLock: true,
	}
	if r.Locks != nil {
		attempt.Name = r.Locks.Prefix() + attempt.Name
	}
	err := attempt.Validate()
	return attempt, err
}

// Do implements once.Do, and stores what work returns byte for byte. It returns the stored result for a replay, and nil
// if it has called work. The caller should pass the error to [Wrap].
func (r *Runner) Do(ctx context.Context, key string, work Work, opts ...engine.AcquireOption) ([]byte, error) {
	if r.Locks == nil {
		return nil, ErrNoLocks
	}
	attempt, err := r.NewAttempt(key)
	if err != nil {
		return nil, err
	}
	settings := engine.AcquireOptions{Wait: math.MaxInt64}
	for _, opt := range opts {
		opt(&settings)
	}
	waitLeft := runrecord.Countdown(settings.Wait)
	opts = append(slices.Clip(opts), func(o *engine.AcquireOptions) {
		o.Limit, o.Shared = driver.ExclusiveLimit, false
		if o.HasWait {
			o.Wait = waitLeft()
		}
	})
	lock := r.newKeyLock(key, opts, &settings)
	defer lock.close()

	attempt.OnLookup = func() { lock.startEarly(ctx) }
	stored, err := r.lookUp(ctx, attempt, waitLeft)
	needsLock := stored == nil && err == nil
	lock.state.neededLock.Store(needsLock)
	if !needsLock {
		return stored, err
	}
	lease, err := lock.acquire(ctx)
	if err != nil {
		return nil, err
	}
	stored, err = r.runLocked(lease, key, attempt, work, waitLeft)
	if err == nil {
		return stored, nil // the result is stored, so it does not matter if the lock was lost
	}
	_, err = lease.ReleaseAfterWork(err) // before the call returns, so that a retry finds the lock free
	if loss, ok := errors.AsType[engine.LossError](err); ok {
		return nil, loss.Cause // without the release's error, which may match ErrUnavailable
	}
	return nil, err
}

// runLocked runs the work under the key's lease. If another run has completed since the lookup, it returns that run's
// result instead.
func (r *Runner) runLocked(
	lease *engine.Lease, key string, attempt *runrecord.Attempt, work Work, waitLeft func() time.Duration,
) (stored []byte, err error) {
	ctx := lease.Context()
	if attempt.Store == nil { // the default result store was unavailable for the lookup
		attempt.Store, err = r.awaitResults(ctx)
		if err != nil {
			return nil, err
		}
	}
	attempt.Label = lease.Label()
	stored, err = attempt.Begin(ctx, max(waitLeft(), driver.RequestTimeout), lease.Valid)
	if stored != nil || err != nil {
		return stored, err
	}
	return nil, r.runAndRecord(ctx, key, attempt, work)
}

// lookUp sets the attempt's result store and returns the stored result, if any, so that a replay needs no lock.
//
// If the result store cannot be opened for now, lookUp leaves it unset and reports no error. The caller goes on to
// acquire the lock, which waits for the same server for as long as the options allow.
func (r *Runner) lookUp(
	ctx context.Context, attempt *runrecord.Attempt, waitLeft func() time.Duration,
) ([]byte, error) {
	results, err := r.ResultStore(ctx)
	if errors.Is(err, driver.ErrUnavailable) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	attempt.Store = results
	start := driver.Now()
	stored, err := attempt.Lookup(ctx, waitLeft())
	hung := driver.Now().Sub(start) > driver.RequestTimeout/2
	if hung && waitLeft() == 0 && r.inLongOutage(attempt.LookupErr) {
		return nil, attempt.LookupErr // asking the same store for the lock would only double the delay
	}
	return stored, err
}
