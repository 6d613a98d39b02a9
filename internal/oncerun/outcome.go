package oncerun

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/engine"
	"github.com/holdfast-go/holdfast/internal/runrecord"
)

// runAndRecord runs the work of an attempt that has begun, and records its outcome. ctx carries the key's lease. If the
// work has succeeded but was not recorded, the error is an [engine.LossError].
func (r *Runner) runAndRecord(ctx context.Context, key string, attempt *runrecord.Attempt, work Work) error {
	result, err := work(context.WithValue(ctx, infoKey{}, Info{Key: key, Interruptions: attempt.Interruptions}))
	if err != nil && !hadNoEffect(err) {
		return err
	}

	ctx, cancel := recordingContext(ctx)
	defer cancel()
	attempt.OnRetry = r.slowFinishWarning(ctx)
	if err != nil {
		return errors.Join(err, attempt.Retract(ctx))
	}
	if err := attempt.Finish(ctx, result); err != nil {
		return engine.LossError{Cause: notRecorded(err)}
	}
	return nil
}

// notRecorded returns the error for a run whose finish has failed with cause.
func notRecorded(cause error) error {
	if errors.Is(cause, runrecord.ErrSuperseded) {
		return fmt.Errorf("%w: %w", ErrNotRecorded, cause)
	}
	// Keep only the text. A caller that found ErrUnavailable would retry, and so repeat the work.
	return fmt.Errorf("%w: %s", ErrNotRecorded, cause.Error())
}

// recordingContext returns the context for storing a run's outcome, which lasts for the time that once.Do describes.
func recordingContext(leaseCtx context.Context) (context.Context, context.CancelFunc) {
	lease := engine.FromContext(leaseCtx)
	minimum := runrecord.MinFinishTime
	if errors.Is(context.Cause(leaseCtx), engine.ErrClosed) {
		minimum = driver.RequestTimeout // the program is shutting down, and the result store may be closed
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(leaseCtx), max(runrecord.MaxFinishTime, lease.TTL()))
	timer := time.AfterFunc(minimum, func() {
		// Poll, because leaseCtx cannot signal a loss once the caller has canceled it.
		for lease.Valid() && ctx.Err() == nil {
			retry.Sleep(ctx, time.Second)
		}
		cancel()
	})
	return ctx, func() {
		timer.Stop()
		cancel()
	}
}

// slowFinishWarning returns a function that logs the first error that it gets after [runrecord.SlowFinishTime].
func (r *Runner) slowFinishWarning(ctx context.Context) func(error) {
	timeLeft := runrecord.Countdown(runrecord.SlowFinishTime)
	warned := false
	return func(err error) {
		if warned || timeLeft() > 0 {
			return
		}
		warned = true
		r.Logger().WarnContext(ctx, "cannot record the outcome of a run yet; retrying",
			"name", engine.FromContext(ctx).Name(), "error", err)
	}
}

// Info is what the work's context says about its run.
type Info struct {
	Key           string // without any prefix
	Interruptions int
}

type infoKey struct{}

// InfoOf returns the innermost run that ctx comes from, and reports whether there is one.
func InfoOf(ctx context.Context) (Info, bool) {
	info, ok := ctx.Value(infoKey{}).(Info)
	return info, ok
}
