// Package memlock keeps locks in the memory of one process, for tests and for programs that need the same
// API without a server. It is also the reference of what a store does: read it before you write a driver.
package memlock

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Store is a lock store. Clients that share locks are made around the same Store.
type Store struct {
	mu    sync.Mutex
	lines map[string][]*party // by name, in order of arrival
	token uint64
}

// party holds a name or waits for it.
type party struct {
	driver.Request
	token   uint64 // its number of arrival
	arrived driver.Instant
	until   driver.Instant // it is believed to live until then
	holds   bool
	served  chan struct{} // closed when it holds
}

// New makes an empty store.
func New() *Store { return &Store{lines: map[string][]*party{}} }

// serve removes the parties whose time is over and lets those hold who can.
func (s *Store) serve(name string, now driver.Instant) {
	line := slices.DeleteFunc(s.lines[name], func(p *party) bool { return p.until <= now })
	if len(line) == 0 {
		delete(s.lines, name)
		return
	}
	s.lines[name] = line
	for _, p := range line[:driver.CountHolders(line, func(p *party) int { return cmp.Or(p.Limit, 1) })] {
		if !p.holds {
			p.holds = true
			close(p.served)
		}
	}
}

func (s *Store) find(name, owner string, now driver.Instant) *party {
	s.serve(name, now)
	for _, p := range s.lines[name] {
		if p.Owner == owner {
			return p
		}
	}
	return nil
}

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	for {
		since := driver.Now()
		p, next, err := s.ask(r)
		if err != nil {
			return nil, err
		}
		if p.holds {
			return &driver.Hold{Request: *r, Token: p.token, ValidFrom: since, ValidFor: r.TTL}, nil
		}
		timer := time.NewTimer(next)
		select {
		case <-p.served:
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return nil, driver.ErrHeld
		}
		timer.Stop()
	}
}

// ask finds the party of r or makes it. If it does not hold, it is to ask again after next: a third of its TTL,
// or when the time of another party is over.
func (s *Store) ask(r *driver.Request) (p *party, next time.Duration, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := driver.Now()
	if p = s.find(r.Name, r.Owner, now); p == nil {
		s.token++
		p = &party{Request: *r, token: s.token, arrived: now, served: make(chan struct{})}
		s.lines[r.Name] = append(s.lines[r.Name], p)
	}
	p.until = now.Add(r.TTL)
	s.serve(r.Name, now)
	line := s.lines[r.Name]
	if p.holds {
		return &party{token: p.token, holds: true}, 0, nil
	}
	if !r.Wait {
		p.until = now // it leaves
		s.serve(r.Name, now)
		return nil, 0, driver.HeldError(line[0].Label)
	}
	next = r.TTL / 3
	for _, q := range line {
		next = min(next, q.until.Sub(now))
	}
	return &party{served: p.served}, max(next, time.Millisecond), nil
}

// Renew implements [driver.Store].
func (s *Store) Renew(_ context.Context, holds []*driver.Hold) []error {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := driver.Now()
	errs := make([]error, len(holds))
	for i, h := range holds {
		if p := s.find(h.Name, h.Owner, now); p != nil && p.holds {
			p.until = now.Add(h.Request.TTL)
		} else {
			errs[i] = driver.ErrLost
		}
	}
	return errs
}

// Release implements [driver.Store].
func (s *Store) Release(_ context.Context, h *driver.Hold) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := driver.Now()
	p := s.find(h.Name, h.Owner, now)
	if p == nil {
		return driver.ErrLost
	}
	p.until = now
	s.serve(h.Name, now)
	return nil
}

// List implements [driver.Store].
func (s *Store) List(_ context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		for _, r := range s.records(prefix, exact) {
			if !yield(r, nil) {
				return
			}
		}
	}
}

func (s *Store) records(prefix string, exact bool) (list []driver.LockInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := driver.Now()
	names := []string{prefix}
	if !exact {
		names = slices.Sorted(maps.Keys(s.lines))
	}
	for _, name := range names {
		if !strings.HasPrefix(name, prefix) {
			continue
		}
		s.serve(name, now)
		r := driver.LockInfo{Name: name}
		for _, p := range s.lines[name] {
			who := driver.Contender{
				Label: p.Label, Owner: p.Owner, Limit: cmp.Or(p.Limit, 1), Token: p.token,
				Age: now.Sub(p.arrived), ExpiresIn: p.until.Sub(now), TTL: p.TTL,
			}
			if p.holds {
				r.Holders = append(r.Holders, who)
			} else {
				r.Waiters = append(r.Waiters, who)
			}
		}
		if r.Holders != nil {
			list = append(list, r)
		}
	}
	return list
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info {
	return driver.Info{
		Name: "memory", Class: driver.ClassB, MaxRenewBatch: 1000, MinTTL: time.Millisecond,
		Shared: true, Semaphores: true, Fair: true, Fencing: true, Detach: true, List: true, Break: true,
	}
}

// Close implements [driver.Store]. The locks stay, for other clients of the store.
func (s *Store) Close() error { return nil }
