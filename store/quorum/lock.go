package quorum

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// hold is the State of a hold: what each member has granted.
type hold struct {
	request driver.Request // for the members, with an owner of its own, so that a late release ends no later hold

	mu    sync.Mutex
	over  bool
	parts []*driver.Hold // by member; nil if it has not granted the name. Since is 0 if that is not known
	held  int            // the first member that refused it, -1 if none
	next  bool           // it was the first in the queue of a member
}

func (s *Store) newHold(r *driver.Request) *hold {
	h := &hold{request: *r, parts: make([]*driver.Hold, len(s.members)), held: -1}
	h.request.Owner, h.request.Wait = newOwner(), false
	return h
}

// take asks member i for its part, unless it is there. What comes when the hold is over is given back.
func (h *hold) take(ctx context.Context, i int, m *member) []error {
	h.mu.Lock()
	part, over := h.parts[i], h.over
	h.mu.Unlock()
	switch {
	case over:
		return []error{driver.ErrLost}
	case part != nil && part.ValidFrom != 0:
		return []error{nil}
	case !m.awake():
		return []error{driver.ErrUnavailable}
	}
	part, err := m.Acquire(ctx, &h.request)
	if !errors.Is(err, driver.ErrUnavailable) {
		m.silent.Store(0)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case errors.Is(err, driver.ErrHeld):
		if h.held < 0 || i < h.held {
			h.held = i
		}
	case h.over:
		m.giveBack(part, &h.request)
	case part == nil: // it may come all the same: a renewal or release will tell
		h.parts[i] = &driver.Hold{Request: h.request}
	default:
		h.parts[i] = part
	}
	return []error{err}
}

// awake tells whether a member is to be asked. If it was silent, one caller a second finds out whether it is back.
func (m *member) awake() bool {
	at, now := m.silent.Load(), driver.Now()
	return at == 0 || int64(now) >= at && m.silent.CompareAndSwap(at, int64(now.Add(time.Second)))
}

func (m *member) giveBack(part *driver.Hold, r *driver.Request) {
	if part == nil {
		part = &driver.Hold{Request: *r}
	}
	m.undo.Release(part, 0)
}

// Acquire implements [driver.Store]. It asks all members at once. If the name is held, it gives back what it got
// and waits in the queue of the first member that says so, and in no other. So nobody waits for one who waits for
// him, and there is an order.
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if r.Limit > 1 {
		return nil, driver.ErrUnsupported
	}
	for h := s.newHold(r); ; {
		err := s.ask(ctx, r, h)
		for pause := time.Millisecond; h.next && errors.Is(err, driver.ErrHeld) && pause < 50*time.Millisecond; pause *= 2 {
			driver.SleepJitter(ctx, pause) // the last holder is releasing it on the other members
			err = s.ask(ctx, r, h)
		}
		if err == nil {
			return h.granted(r), nil
		}
		_ = s.free(ctx, h)
		if !r.Wait || !errors.Is(err, driver.ErrHeld) {
			return nil, err
		}
		if h = s.queue(ctx, r, h); ctx.Err() != nil {
			_ = s.free(ctx, h)
			return nil, err
		}
	}
}

// ask asks all members whose part is missing, but for those that were silent a moment ago if there is a majority
// without them.
func (s *Store) ask(ctx context.Context, r *driver.Request, h *hold) error {
	awake := 0
	for _, m := range s.members {
		if int64(driver.Now()) >= m.silent.Load() {
			awake++
		}
	}
	if awake < s.majority() {
		for _, m := range s.members {
			m.silent.Store(0)
		}
	}
	limited, cancel := context.WithTimeout(ctx, r.TTL/3)
	defer cancel()
	return s.poll(limited, r.TTL/3, 1, h.take)[0]
}

// queue waits until the first member that refused old grants the name, and gives a new hold with that part alone.
func (s *Store) queue(ctx context.Context, r *driver.Request, old *hold) *hold {
	old.mu.Lock()
	i := old.held
	old.mu.Unlock()
	h := s.newHold(r)
	if i < 0 {
		driver.SleepJitter(ctx, 10*time.Millisecond)
		return h
	}
	m, request := s.members[i], h.request
	request.Wait = true
	part, err := m.Acquire(ctx, &request)
	if err != nil {
		m.giveBack(part, &request)
		return s.newHold(r)
	}
	h.parts[i], h.next = part, true
	return h
}

// granted is the hold for the caller: as old as its oldest part.
func (h *hold) granted(r *driver.Request) *driver.Hold {
	h.mu.Lock()
	defer h.mu.Unlock()
	g := &driver.Hold{Request: *r, State: h, ValidFrom: driver.Now()}
	g.Owner = h.request.Owner
	for _, p := range h.parts {
		if p != nil && p.ValidFrom != 0 {
			g.ValidFrom = min(g.ValidFrom, p.ValidFrom)
		}
	}
	return g
}

// Renew implements [driver.Store]. A member that has lost its part, or never granted it, is asked for it again if
// the majority still keeps the hold.
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	if holds[0].State == nil {
		return []error{driver.ErrUnsupported}
	}
	errs := s.poll(ctx, holds[0].Request.TTL/3, len(holds), func(ctx context.Context, i int, m *member) []error {
		return m.renew(ctx, i, holds)
	})
	for k, g := range holds {
		if h := g.State.(*hold); errs[k] == nil && h.incomplete() { //nolint:errcheck // ours
			done, cancel := context.WithCancel(context.Background())
			cancel() // it is not waited for
			s.poll(done, time.Second, 1, h.take)
		}
	}
	return errs
}

func (h *hold) incomplete() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Contains(h.parts, nil)
}

// renew renews the parts of member i.
func (m *member) renew(ctx context.Context, i int, holds []*driver.Hold) []error {
	errs := make([]error, len(holds))
	var parts []*driver.Hold
	var of []int
	for k, g := range holds {
		h := g.State.(*hold) //nolint:errcheck // ours
		h.mu.Lock()
		if errs[k] = driver.ErrLost; h.parts[i] != nil {
			parts, of = append(parts, h.parts[i]), append(of, k)
		}
		h.mu.Unlock()
	}
	if parts == nil {
		return errs
	}
	for n, err := range m.Renew(ctx, parts) {
		k := of[n]
		if errs[k] = err; errors.Is(err, driver.ErrLost) || errors.Is(err, driver.ErrUnsupported) {
			h := holds[k].State.(*hold) //nolint:errcheck // ours
			h.mu.Lock()
			h.parts[i] = nil
			h.mu.Unlock()
		}
	}
	return errs
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, g *driver.Hold, delay time.Duration) error {
	if h, ok := g.State.(*hold); ok {
		return s.free(ctx, h)
	}
	return s.poll(ctx, time.Second, 1, func(ctx context.Context, _ int, m *member) []error {
		return []error{m.Release(ctx, &driver.Hold{Request: g.Request}, 0)}
	})[0]
}

// free releases all parts of a hold. What a member does not answer is repeated in the background.
func (s *Store) free(ctx context.Context, h *hold) error {
	h.mu.Lock()
	h.over = true
	parts := slices.Clone(h.parts)
	h.mu.Unlock()
	return s.poll(ctx, time.Second, 1, func(ctx context.Context, i int, m *member) []error {
		if parts[i] == nil {
			return []error{driver.ErrLost}
		}
		err := m.Release(ctx, parts[i], 0)
		if errors.Is(err, driver.ErrUnavailable) || parts[i].ValidFrom == 0 {
			m.undo.Release(parts[i], 0)
		}
		return []error{err}
	})[0]
}
