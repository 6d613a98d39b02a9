package kubelock

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// maxSampleAge limits how far the API server's time is extrapolated. After a longer silence, a write reads first.
const maxSampleAge = 5 * time.Minute

// holdState is the State of a [driver.Hold]. It lets a renewal or release take one request instead of two.
type holdState struct {
	record   atomic.Pointer[record] // a snapshot in which the hold is granted, or nil
	observer observer
}

func newHoldState(r *record) *holdState {
	state := &holdState{}
	state.record.Store(r)
	state.observer.observe(r)
	return state
}

// viewOf returns a view of h's lock and the state in which to save it.
func (s *store) viewOf(h *driver.Hold) (*view, *holdState) {
	state, ok := h.State.(*holdState)
	if !ok {
		state = &holdState{}
	}
	v := &view{api: s.api, name: h.Name, observer: &state.observer, record: state.record.Swap(nil)}
	if s.api.silentSince(driver.Now().Add(-maxSampleAge)) {
		v.record = nil
	}
	return v, state
}

// Renew implements [driver.Store].
func (s *store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	errs := make([]error, len(holds))
	for i, h := range holds {
		if errs[i] = s.info.CheckTTL(h.TTL); errs[i] != nil {
			continue
		}
		v, state := s.viewOf(h)
		v.urgent = true
		if errs[i] = v.renew(ctx, h); errs[i] == nil {
			state.record.Store(v.record)
		}
	}
	return errs
}

// Release implements [driver.Store].
func (s *store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	v, _ := s.viewOf(h)
	return v.release(ctx, h, delay)
}

// Break implements [driver.Store].
func (s *store) Break(ctx context.Context, r *driver.BreakRequest) error {
	return s.Release(ctx, r.Hold(), 0)
}
