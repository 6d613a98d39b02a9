package driver

import (
	"context"
	"errors"
	"sync/atomic"
)

// Health tracks whether a store is usable, judging by the latest call to it. The zero value describes a healthy store.
// It is safe for concurrent use.
type Health struct {
	// OnChange, if not nil, is called with the error when the store becomes unusable, and with nil when it recovers.
	OnChange func(err error)

	// OnDenied, if not nil, is called after OnChange when the store begins to reject the client's credentials. That
	// often comes to light only after the store has become unusable, when the client reconnects.
	OnDenied func(err error)

	// OnPaused, if not nil, is called with an [ErrPaused] at the first sign of each pause.
	OnPaused func(err error)

	latest atomic.Pointer[failure] // nil while the store is usable
	pause  atomic.Pointer[failure] // the latest ErrPaused
}

// pauseMemory is how long an ErrPaused shows that a pause is under way. A caller that waits retries well within it.
const pauseMemory = RequestTimeout

type failure struct {
	err    error
	at     Instant
	denied bool // OnDenied has been called since the store was last usable
}

// Record notes the result of a call to the store that was made with ctx. An outage and [ErrDenied] make the store
// unusable. A store that reports a pause is usable, because it renews leases. Any other [ErrRefused] concerns only
// that request, and is ignored like a call that was [Interrupted].
func (h *Health) Record(ctx context.Context, err error) {
	switch {
	case Interrupted(ctx):
	case IsOutage(err), errors.Is(err, ErrDenied):
		h.recordFailure(err)
	case errors.Is(err, ErrPaused):
		h.recordPause(err)
	case errors.Is(err, ErrRefused):
	case h.Down():
		h.recordRecovery()
	}
}

func (h *Health) recordRecovery() {
	previous := h.latest.Swap(nil)
	if previous != nil && h.OnChange != nil {
		h.OnChange(nil)
	}
}

func (h *Health) recordPause(err error) {
	// A refused renewal may have the same cause as the pause, so only an outage is known to be over.
	if f := h.latest.Load(); f != nil && IsOutage(f.err) {
		h.recordRecovery()
	}
	now := Now()
	previous := h.pause.Swap(&failure{err: err, at: now})
	continued := previous != nil && now.Sub(previous.at) < pauseMemory
	if !continued && h.OnPaused != nil {
		h.OnPaused(err)
	}
}

// Pause returns the latest [ErrPaused] if that pause may still be under way, and otherwise nil.
func (h *Health) Pause() error {
	latest := h.pause.Load()
	if latest == nil {
		return nil
	}
	lasts := pauseMemory
	if pause, ok := errors.AsType[*PausedError](latest.err); ok && pause.Remaining > 0 {
		lasts = min(lasts, pause.Remaining)
	}
	if Now().Sub(latest.at) >= lasts {
		return nil
	}
	return latest.err
}

// RecordRenewal is like [Health.Record] for a renewal. A store that refuses those is about to cost the client its
// locks, so that also makes it unusable.
func (h *Health) RecordRenewal(ctx context.Context, err error) {
	refusedByStore := errors.Is(err, ErrRefused) && !errors.Is(err, ErrOverloaded)
	if refusedByStore && !Interrupted(ctx) {
		h.recordFailure(err)
	} else {
		h.Record(ctx, err)
	}
}

func (h *Health) recordFailure(err error) {
	previous := h.latest.Load()
	wasDenied := previous != nil && previous.denied
	f := &failure{err: err, at: Now(), denied: wasDenied || errors.Is(err, ErrDenied)}
	if !h.latest.CompareAndSwap(previous, f) {
		return // a concurrent call has recorded an equally recent result
	}
	if previous == nil && h.OnChange != nil {
		h.OnChange(err)
	}
	if f.denied && !wasDenied && h.OnDenied != nil {
		h.OnDenied(err)
	}
}

// Down reports whether the latest call found the store unusable.
func (h *Health) Down() bool { return h.latest.Load() != nil }

// FailureSince returns the error of the latest call if that call found the store unusable at or after the given
// instant, and otherwise nil.
func (h *Health) FailureSince(since Instant) error {
	if f := h.latest.Load(); f != nil && f.at >= since {
		return f.err
	}
	return nil
}
