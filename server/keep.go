package server

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

// round is a renewal of all holds that were due at once: a store may look at all its locks for each.
type round struct {
	holds []*driver.Hold
	sent  driver.Instant
	errs  []error
	done  chan struct{}
}

// renewNow asks the store to renew a hold, and tells since when the store has it surely.
func (s *Server) renewNow(h *driver.Hold) (driver.Instant, error) {
	if s.store.Info().MaxRenewBatch <= 1 { // a request that is cut would end its connection, so it may take long
		r := &round{holds: []*driver.Hold{h}}
		s.renewAll(r, s.locks.TTL())
		return r.sent, r.errs[0]
	}
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return 0, holdfast.ErrClosed
	}
	r := s.next
	if r == nil {
		r = &round{done: make(chan struct{})}
		s.next = r
		s.wg.Go(func() { s.runRound(r) })
	}
	i := len(r.holds)
	r.holds = append(r.holds, h)
	s.mu.Unlock()
	<-r.done
	return r.sent, r.errs[i]
}

// runRound runs a round when the one before is over, and then pauses, so that thousands of holds share a few rounds.
func (s *Server) runRound(r *round) {
	s.turn.Lock()
	defer s.turn.Unlock()
	driver.SleepJitter(s.ctx, time.Millisecond) // more may come with the same request
	s.mu.Lock()
	s.next = nil
	s.mu.Unlock()
	ttl := s.locks.TTL()
	s.renewAll(r, max(ttl/6, time.Second))
	close(r.done)
	driver.SleepJitter(s.ctx, min(5*driver.Now().Sub(r.sent), 100*time.Millisecond))
}

func (s *Server) renewAll(r *round, limit time.Duration) {
	ctx, cancel := context.WithTimeout(s.ctx, limit)
	defer cancel()
	r.sent = driver.Now()
	for batch := range slices.Chunk(r.holds, max(s.store.Info().MaxRenewBatch, 1)) {
		errs := s.store.Renew(ctx, batch)
		s.heard(ctx, errs[0])
		r.errs = append(r.errs, errs...)
	}
}

// prove renews a lease that was granted, and tells until when it may be trusted.
func (s *Server) prove(l *lease) (driver.Instant, error) {
	l.renewal.Lock()
	defer l.renewal.Unlock()
	proved, err := s.renewNow(l.hold)
	s.mu.Lock()
	switch {
	case s.closed: // nothing is known, and the next server may ask
		err = holdfast.ErrClosed
	case l.ending:
		err = holdfast.ErrLost
	case err == nil:
		first := l.silent
		l.proved, l.told, l.silent = proved, true, false
		until := s.schedule(l, l.keep)
		s.mu.Unlock()
		if first {
			s.tell(holdfast.EventWaiting, l, nil)
			s.tell(holdfast.EventAcquired, l, nil)
		}
		return until, nil
	case !errors.Is(err, holdfast.ErrUnavailable):
		s.forget(l)
		s.mu.Unlock()
		s.tell(holdfast.EventLost, l, err)
		return 0, holdfast.ErrLost
	}
	s.mu.Unlock()
	return 0, err
}

// renew renews the lock of a handle, also of one that the store granted to another process.
func (s *Server) renew(who *Identity, h *driver.Hold) (*lease, driver.Instant, error) {
	if err := s.allow(who, use, h.Name); err != nil {
		return nil, 0, err
	}
	s.mu.Lock()
	l := s.leases[h.ID()]
	if l == nil {
		leave, err := s.enter(who, h.Name)
		if err != nil {
			s.mu.Unlock()
			return nil, 0, err
		}
		l = s.adopt(h, leave)
	}
	lost := l.ending || !l.granted
	s.mu.Unlock()
	if lost {
		return nil, 0, holdfast.ErrLost
	}
	until, err := s.prove(l)
	return l, until, err
}

// adopt makes the lease of a hold of which only the handle is known. It is given back if it cannot be renewed.
func (s *Server) adopt(h *driver.Hold, leave func()) *lease {
	l := s.newLease(h, leave)
	l.granted, l.silent, l.proved, l.since = true, true, l.began, l.began
	close(l.answered)
	s.schedule(l, s.locks.TTL())
	return l
}

// release gives a lock back, or the wait for one. It returns within 5 seconds; if the store has not answered by
// then, that is ErrUnavailable, and the release goes on.
func (s *Server) release(who *Identity, h *driver.Hold) error {
	if err := s.allow(who, use, h.Name); err != nil {
		return err
	}
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return holdfast.ErrClosed
	}
	l := s.leases[h.ID()]
	if l == nil {
		l = s.adopt(h, func() {})
	}
	if !l.granted && !l.ending {
		l.cancel()
		s.mu.Unlock()
		<-l.answered
		s.mu.Lock()
	}
	if l.ending || !l.granted {
		s.mu.Unlock()
		return holdfast.ErrLost
	}
	answer := s.giveBack(l, nil)
	s.mu.Unlock()
	select {
	case err := <-answer:
		return err
	case <-time.After(5 * time.Second):
		return holdfast.ErrUnavailable
	}
}

// schedule sees to it that a lease is given back after keep, or when its time in the store is over, but not sooner
// than was scheduled before. It tells when that is. It is called with the mutex.
func (s *Server) schedule(l *lease, keep time.Duration) driver.Instant {
	now := driver.Now()
	until := now.Add(keep)
	if ttl := l.hold.TTL; !l.hold.NoExpiry {
		until = min(until, l.proved.Add(ttl-ttl/50-50*time.Millisecond))
	}
	l.ends = max(l.ends, until)
	if l.timer == nil {
		l.timer = time.AfterFunc(l.ends.Sub(now), func() { s.expire(l) })
	} else {
		l.timer.Reset(l.ends.Sub(now))
	}
	return until
}

func (s *Server) expire(l *lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed && !l.ending && s.leases[l.hold.ID()] == l && driver.Now() >= l.ends {
		s.giveBack(l, errForgotten)
	}
}

var errForgotten = errors.New("the caller did not renew it in time")

// giveBack releases what a lease has or may have in the store, in the background, and gives the first answer. If a
// request was cut, it may arrive after the release, so that is repeated a second later. It is called with the mutex,
// and why tells how a lock was lost.
func (s *Server) giveBack(l *lease, why error) <-chan error {
	l.ending = true
	granted := l.granted
	answer := make(chan error, 1)
	s.wg.Go(func() {
		err := s.releaseNow(l.hold)
		answer <- err
		s.end(l)
		switch {
		case why != nil:
			s.tell(holdfast.EventLost, l, why)
		case granted:
			s.tell(holdfast.EventReleased, l, err)
		case driver.SleepJitter(s.ctx, 2*time.Second):
			s.releaseAgain(&l.hold.Request)
		}
	})
	return answer
}

// releaseAgain releases what an owner may have, unless the owner has asked again.
func (s *Server) releaseAgain(r *driver.Request) {
	s.mu.Lock()
	if s.leases[r.ID()] != nil {
		s.mu.Unlock()
		return
	}
	l := s.newLease(&driver.Hold{Request: *r}, func() {})
	l.ending = true
	s.mu.Unlock()
	_ = s.releaseNow(l.hold)
	s.end(l)
}

// end forgets a lease that the store has no more.
func (s *Server) end(l *lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forget(l)
}

// releaseNow asks the store until it answers, or has surely let the hold run out.
func (s *Server) releaseNow(h *driver.Hold) error {
	for began := driver.Now(); ; {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		err := s.store.Release(ctx, h, 0)
		cancel()
		over := driver.Now().Sub(began) > s.locks.TTL()
		if !errors.Is(err, holdfast.ErrUnavailable) || over || !driver.SleepJitter(s.ctx, 200*time.Millisecond) {
			return err
		}
	}
}

// forget is called with the mutex.
func (s *Server) forget(l *lease) {
	if s.leases[l.hold.ID()] != l {
		return
	}
	delete(s.leases, l.hold.ID())
	if l.timer != nil {
		l.timer.Stop()
	}
	l.leave()
	close(l.over)
}

func (s *Server) tell(what holdfast.EventType, l *lease, err error) {
	h, from := l.hold, l.began
	if l.silent {
		return
	}
	if what == holdfast.EventReleased || what == holdfast.EventLost {
		from = l.since
	}
	s.event(holdfast.Event{
		Type: what, Context: s.ctx, Name: h.Name, Label: h.Label, Token: h.Token << 8,
		Duration: driver.Now().Sub(from), Err: err, Class: cmp.Or(h.Class, s.store.Info().Class),
	})
}
