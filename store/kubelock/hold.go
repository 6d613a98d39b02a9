package kubelock

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/expiry"
)

// holdState is the State of a [driver.Hold]. It lets a renewal or release take one request instead of two.
type holdState struct {
	record   atomic.Pointer[record] // a snapshot in which the hold is granted, or nil
	renewals atomic.Int64           // how many have begun
	observer expiry.Observer
}

func newHoldState(r *record) *holdState {
	state := &holdState{}
	state.record.Store(r)
	state.observer.Observe(r.queue.stamps())
	return state
}

// cachedLockOf returns a cachedLock of h's lock and the state in which to save it.
func (s *store) cachedLockOf(h *driver.Hold, p priority) (*cachedLock, *holdState) {
	state, ok := h.State.(*holdState)
	if !ok {
		state = &holdState{}
	}
	v := &cachedLock{api: s.api, name: h.Name, observer: &state.observer, priority: p, record: state.record.Swap(nil)}
	if s.api.silentSince(driver.Now().Add(-expiry.MaxSampleAge)) {
		v.record = nil
	}
	return v, state
}

// Renew implements [driver.Store].
func (s *store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	errs := make([]error, len(holds))
	for i, h := range holds {
		errs[i] = s.api.gate.Renew(ctx, h.TTL, func(ctx context.Context) error { return s.renew(ctx, h) })
		if errs[i] == nil {
			s.sweeper.Leased(h.TTL)
		}
	}
	return errs
}

func (s *store) renew(ctx context.Context, h *driver.Hold) error {
	if err := s.info.CheckTTL(h.TTL); err != nil {
		return err
	}
	v, state := s.cachedLockOf(h, renewalPriority)
	renewal := state.renewals.Add(1)
	err := v.renew(ctx, h, func() bool { return state.renewals.Load() != renewal })
	if err == nil {
		state.record.Store(v.record)
	}
	return err
}

// Release implements [driver.Store].
func (s *store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	return s.api.gate.Release(ctx, func(context.Context) error { // see api.admit for the choice of context
		v, _ := s.cachedLockOf(h, releasePriority)
		return v.release(ctx, h, delay)
	})
}

// Break implements [driver.Store].
func (s *store) Break(ctx context.Context, r *driver.BreakRequest) error {
	return s.api.admit(ctx, func() error {
		h := r.Hold()
		v, _ := s.cachedLockOf(h, normalPriority)
		return v.release(ctx, h, 0)
	})
}
