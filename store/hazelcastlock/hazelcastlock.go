// Package hazelcastlock keeps locks in the CP Subsystem of Hazelcast, as its FencedLocks.
//
// The locks are those that programs in other languages know by the same name. The page docs/stores/hazelcast.md has
// URLs, limits, and which editions have the CP Subsystem.
package hazelcastlock

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Store is a lock store on a Hazelcast cluster.
type Store struct {
	hosts         []string // the next to be asked is the first; guarded by dialing
	tls           *tls.Config
	login         func() (user, password string, err error)
	cluster, name string // of the cluster, and of this client for people
	id            uuid   // of this client

	ctx    context.Context // of all connections
	cancel context.CancelFunc
	wg     sync.WaitGroup

	dialing, making gate // for connections and sessions

	mu      sync.Mutex
	conn    *conn
	session *session
	threads int64 // the number of parties so far
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info {
	info := driver.Info{
		Name: "hazelcast", Class: driver.ClassA, MaxRenewBatch: 1 << 20, MinTTL: time.Second, Fair: true, Fencing: true,
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.session != nil && s.session.ttl > time.Minute {
		info.Warnings = []string{fmt.Sprintf("a client that dies keeps its locks for %v: "+
			"lower session-time-to-live-seconds of the CP Subsystem", s.session.ttl)}
	}
	return info
}

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if !r.Exclusive() {
		return nil, fmt.Errorf("%w: a FencedLock of Hazelcast is exclusive", driver.ErrUnsupported)
	}
	held := false // the cluster has answered that
	for {
		p, err := s.join(ctx, r)
		if err == nil {
			held = held || p.waits
			var h *driver.Hold
			if h, err = s.lock(ctx, p, r); h != nil {
				return h, nil
			}
		}
		switch {
		case errors.Is(err, errOver): // the cluster ends sessions that hold nothing now and then
		case err != nil && held && ctx.Err() != nil:
			return nil, driver.ErrHeld
		case err != nil:
			return nil, err
		case !r.Wait:
			return nil, driver.ErrHeld
		}
	}
}

// join gives the party of an owner in a session that lives.
func (s *Store) join(ctx context.Context, r *driver.Request) (*party, error) {
	x, err := s.live(ctx, r.TTL, driver.Now().Add(-r.TTL/3))
	if err != nil {
		return nil, err
	}
	if x.ttl < r.TTL {
		return nil, fmt.Errorf("%w TTL %v: the members allow at most %v, by session-time-to-live-seconds of the CP "+
			"Subsystem", driver.ErrInvalid, r.TTL, x.ttl)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	p := x.parties[r.ID()]
	if p == nil {
		s.threads++
		p = &party{session: x, name: r.Name, thread: s.threads, uid: newUUID()}
		x.parties[r.ID()] = p
	}
	return p, nil
}

// lock asks for the lock of a party, or goes on to wait for what it asked before. It gives nil if the lock is held.
func (s *Store) lock(ctx context.Context, p *party, r *driver.Request) (*driver.Hold, error) {
	c := s.request(ctx, p)
	tick := time.NewTicker(r.TTL / 3)
	defer tick.Stop()
	for {
		select {
		case <-c.done:
			return s.granted(p, r)
		case <-ctx.Done():
			return nil, unavailable(ctx.Err())
		case <-tick.C:
			if !c.parked {
				return nil, unavailable(errSilent)
			}
			// Only other requests than the one that waits keep the session.
			x, err := s.live(ctx, r.TTL, driver.Now().Add(-r.TTL/4))
			if err == nil && x != p.session {
				err = errOver
			}
			if err != nil {
				return nil, err
			}
		}
	}
}

// request gives the request for the lock of a party. If it failed, it is repeated, which keeps what it got.
func (s *Store) request(ctx context.Context, p *party) *call {
	s.mu.Lock()
	c, wait := p.call, int64(0)
	if c != nil && !errors.Is(c.err, driver.ErrUnavailable) {
		s.mu.Unlock()
		return c
	}
	c = newCall(p.session)
	c.party, c.parked, p.call = p, p.waits, c
	s.mu.Unlock()
	if c.parked {
		wait = -1
	}
	s.send(ctx, p.tryLock(p.uid, wait), c)
	return c
}

// granted reads the answer to the request for a lock.
func (s *Store) granted(p *party, r *driver.Request) (*driver.Hold, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.call.err != nil {
		return nil, p.call.err
	}
	if token := p.call.answer.long(0); token > 0 {
		return &driver.Hold{Request: *r, Token: uint64(token), ValidFrom: p.session.heard, State: p}, nil
	}
	p.waits, p.call, p.uid = r.Wait, nil, newUUID()
	if !r.Wait {
		p.over = true
		delete(p.session.parties, r.ID())
	}
	return nil, nil //nolint:nilnil // see lock
}

// Renew implements [driver.Store]. One request proves all holds of the client.
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	_, err := s.live(ctx, holds[0].Request.TTL, driver.Now())
	s.mu.Lock()
	defer s.mu.Unlock()
	errs := make([]error, len(holds))
	for i, h := range holds {
		if p, ok := h.State.(*party); !ok {
			errs[i] = driver.ErrUnsupported
		} else if errs[i] = err; p.over || p.session != s.session || p.session.over {
			errs[i] = driver.ErrLost
		}
	}
	return errs
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	s.mu.Lock()
	x := s.session
	if x == nil || x.over || x.parties[h.ID()] == nil {
		s.mu.Unlock()
		return driver.ErrLost
	}
	p, r := x.parties[h.ID()], newCall(x)
	p.over = true // from now on, a lock that comes late is given back: see take
	m := p.unlock()
	if p.call == nil {
		r.finish(nil, errNotHeld)
	} else if !p.call.finished() {
		m, r.party = p.tryLock(newUUID(), 0), p // another request for its lock ends a wait
	}
	s.mu.Unlock()
	if !r.finished() {
		s.send(ctx, m, r)
	}
	_, err := r.wait(ctx)
	if errors.Is(err, errNotHeld) || errors.Is(err, errOver) {
		err = driver.ErrLost
	}
	if !errors.Is(err, driver.ErrUnavailable) {
		s.mu.Lock()
		delete(x.parties, h.ID())
		s.mu.Unlock()
	}
	return err
}

// List implements [driver.Store]. A client of Hazelcast cannot list locks.
func (s *Store) List(context.Context, string, bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		yield(driver.LockInfo{}, fmt.Errorf("%w: the members do not list locks", driver.ErrUnsupported))
	}
}

// Close implements [driver.Store].
func (s *Store) Close() error {
	s.mu.Lock()
	x, held := s.session, false
	if x != nil {
		for _, p := range x.parties {
			held = held || !p.over
		}
	}
	s.mu.Unlock()
	if x != nil && !held {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = s.end(ctx, x) // else it runs out
	}
	s.cancel()
	s.wg.Wait()
	return nil
}
