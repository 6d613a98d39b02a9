package quorum

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// maxBackoff bounds the retries of the contender that has the arbiter's part. Their delays add up to between one and
// two times as much.
const maxBackoff = 64 * time.Millisecond

// Acquire implements [driver.Store]. It requests the lock from all members at once.
//
// Waiters queue at a single member, the arbiter, which is the first member that responds. Queues on several members
// would each grant their part to a different waiter, and none might ever reach a majority.
//
// The returned hold has a different owner from r. A failed call cleans up after itself, and repeating a successful
// call competes with the first hold instead of returning it.
func (s *store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if err := s.info.Check(r); err != nil {
		return nil, err
	}
	var h *hold
	var err error
	if r.Wait {
		h, err = s.wait(ctx, r)
	} else {
		h, _, err = s.try(ctx, r)
	}
	if err != nil {
		return nil, err
	}
	return h.granted(), nil
}

// collect requests the missing parts of h. It skips suspected members unless their votes are needed.
func (s *store) collect(ctx context.Context, h *hold) votes {
	v := s.vote(ctx, votes.acquired, func(ctx context.Context, m *member) error {
		if h.grantFrom(m) == nil && !m.shouldTry() {
			return errSkipped
		}
		return h.acquirePart(ctx, m, false)
	})
	needsSkipped := v.count(errSkipped) > 0 && errors.Is(v.acquired(), driver.ErrUnavailable)
	if !needsSkipped || ctx.Err() != nil {
		return v
	}
	return s.vote(ctx, votes.acquired, func(ctx context.Context, m *member) error {
		return h.acquirePart(ctx, m, false)
	})
}

// try makes one attempt without queuing. Any majority suffices, because the arbiter may have a stale hold whose
// release it missed during an outage.
func (s *store) try(ctx context.Context, r *driver.Request) (_ *hold, arbiter int, _ error) {
	h := newHold(s.ctx, r, len(s.members))
	v := s.collect(ctx, h)
	bypassedArbiter := v.acquired() == nil && v[v.arbiter()] != nil
	if bypassedArbiter && !r.Exclusive() {
		// The arbiter may instead have a writer waiting for other readers, and overtaking it could starve it.
		_ = s.release(ctx, h)
		free := s.probeExclusively(ctx, r)
		if !free {
			return nil, v.arbiter(), v[v.arbiter()]
		}
		h = newHold(s.ctx, r, len(s.members))
		v = s.collect(ctx, h)
	}
	err := v.acquired()
	if errors.Is(err, driver.ErrHeld) && v[v.arbiter()] == nil {
		// The votes may be split so that nobody has a majority. If all gave up, a free lock would have no winner. So the
		// contender that has the arbiter's vote collects those that the others give back.
		_, err = s.claim(ctx, h)
	}
	if err != nil {
		_ = s.release(ctx, h)
		return nil, v.arbiter(), err
	}
	return h, v.arbiter(), nil
}

// probeExclusively reports whether the lock has no holders, by briefly acquiring it exclusively.
func (s *store) probeExclusively(ctx context.Context, r *driver.Request) bool {
	exclusive := *r
	exclusive.Limit = driver.ExclusiveLimit
	h, _, err := s.try(ctx, &exclusive)
	if err != nil {
		return false
	}
	return s.release(ctx, h) == nil
}

// wait blocks until it has a majority, ctx is done, or a majority is unavailable.
func (s *store) wait(ctx context.Context, r *driver.Request) (*hold, error) {
	var held error
	h := newHold(s.ctx, r, len(s.members))
	for {
		arbiter, err := s.claim(ctx, h)
		if err == nil {
			return h, nil
		}
		_ = s.release(ctx, h)
		var complete bool
		if errors.Is(err, driver.ErrHeld) {
			held = err
			h, complete, err = s.queue(ctx, r, s.members[arbiter])
		}
		if err != nil && held != nil && ctx.Err() != nil {
			return nil, held
		}
		if err != nil || complete {
			return h, err
		}
	}
}

// claim collects a majority that includes the arbiter, so that it overtakes no waiter. While h has the arbiter's part,
// claim retries the others, where the previous holder's release may still be in flight. It gives up soon, because
// the lock may have a holder that needs the arbiter's part for a repair.
func (s *store) claim(ctx context.Context, h *hold) (arbiter int, _ error) {
	var held error
	for backoff := time.Millisecond; ; backoff *= 2 {
		v := s.collect(ctx, h)
		err := v.acquired()
		if err != nil && !errors.Is(err, driver.ErrHeld) {
			if held != nil && ctx.Err() != nil {
				err = held
			}
			return arbiter, err
		}
		arbiter = v.arbiter()
		if v[arbiter] != nil {
			return arbiter, v[arbiter]
		}
		if err == nil || backoff > maxBackoff {
			return arbiter, err
		}
		held = err
		if !retry.SleepJitter(ctx, backoff) {
			return arbiter, held
		}
	}
}

// queue waits in the arbiter's queue and returns a hold with the arbiter's part. Meanwhile it periodically tries all
// members. If that succeeds it returns a complete hold, and if the arbiter has failed or changed, an empty one.
func (s *store) queue(ctx context.Context, r *driver.Request, arbiter *member) (_ *hold, complete bool, _ error) {
	queued := newHold(s.ctx, r, len(s.members))
	done := make(chan error, 1)
	arbiter.calls.Go(func() { done <- queued.acquirePart(queued.ctx, arbiter, true) })

	err := driver.ErrHeld
	var h *hold
	for current := arbiter.index; current == arbiter.index && errors.Is(err, driver.ErrHeld); {
		select {
		case err = <-done:
			if err == nil {
				return queued, false, nil
			}
			if errors.Is(err, driver.ErrUnavailable) {
				arbiter.suspect()
				err = nil
			}
		case <-time.After(probeInterval):
			h, current, err = s.probe(ctx, r)
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	_ = s.release(ctx, queued)
	switch {
	case h != nil:
		return h, true, nil
	case err != nil && !errors.Is(err, driver.ErrHeld):
		return nil, false, err
	}
	return newHold(s.ctx, r, len(s.members)), false, nil
}

// A probeKey identifies the waiters whose probes would have the same result.
type probeKey struct {
	name  string
	limit int
}

// probe calls try on behalf of a waiter, unless a similar waiter has just failed. It then returns ErrHeld, and the
// arbiter that the members' health suggests. A crowd's probes would otherwise keep taking the parts that the head of
// the queue is collecting.
func (s *store) probe(ctx context.Context, r *driver.Request) (_ *hold, arbiter int, _ error) {
	key := probeKey{r.Name, r.Limit}
	_, recent := s.probes.LoadOrStore(key, nil)
	if recent {
		return nil, slices.IndexFunc(s.members, (*member).trusted), driver.ErrHeld
	}
	h, arbiter, err := s.try(ctx, r)
	if errors.Is(err, driver.ErrHeld) {
		time.AfterFunc(probeInterval/2, func() { s.probes.Delete(key) })
	} else {
		s.probes.Delete(key)
	}
	return h, arbiter, err
}
