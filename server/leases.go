package server

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

// grace is how long a lock is kept whose caller went away before the answer, and may ask for it again.
const grace = time.Second

// lease is a lock that a caller of the HTTP API waits for or has. The caller renews it; this process only gives it
// back when the time is over that the caller was told last. The server's mutex guards it.
type lease struct {
	hold  *driver.Hold   // only a Request until it is granted; without State if another process got it
	keep  time.Duration  // how long the caller wants it to last
	leave func()         // ends its count in the limits
	began driver.Instant // the wait
	since driver.Instant // when it was granted

	answered chan struct{} // closed when the store has granted or refused it
	err      error         // why it was refused
	granted  bool
	silent   bool // no event has told of it, as another process got it
	callers  int  // who wait for the answer
	told     bool // a caller has got it
	cancel   context.CancelFunc

	renewal sync.Mutex     // is held while the store is asked to renew it
	proved  driver.Instant // the store surely kept it then
	ends    driver.Instant // nobody trusts it after that
	timer   *time.Timer
	ending  bool          // it is being given back
	over    chan struct{} // closed when it is gone, and its owner may ask anew
}

// newLease is called with the mutex.
func (s *Server) newLease(h *driver.Hold, leave func()) *lease {
	ttl := s.locks.TTL()
	l := &lease{
		hold: h, keep: min(h.Request.TTL, ttl), leave: leave, began: driver.Now(), cancel: func() {},
		answered: make(chan struct{}), over: make(chan struct{}),
	}
	h.Request.TTL = ttl // the same in all requests to the store
	s.leases[h.ID()] = l
	return l
}

// take gets a lock for who, and tells until when it may be trusted. What the owner has already is renewed. If wait is 0
// it tries once.
func (s *Server) take(
	ctx context.Context, who *Identity, r *driver.Request, wait time.Duration,
) (*lease, driver.Instant, error) {
	for {
		l, err := s.join(who, r, wait)
		if l == nil {
			return nil, 0, err
		}
		var until driver.Instant
		if err == nil {
			select {
			case <-l.answered:
			case <-ctx.Done():
			}
			until, err = s.answer(ctx, l)
		}
		if err == nil && until == 0 {
			until, err = s.prove(l)
		}
		if !errors.Is(err, holdfast.ErrLost) {
			return l, until, err
		}
		select {
		case <-l.over:
		case <-ctx.Done():
			return nil, 0, ctx.Err()
		}
	}
}

// join finds the lease of an owner, or asks the store for it. A lease that is being given back comes with ErrLost.
func (s *Server) join(who *Identity, r *driver.Request, wait time.Duration) (*lease, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.leases[r.ID()]
	if l == nil {
		if s.closed {
			return nil, holdfast.ErrClosed
		}
		leave, err := s.enter(who, r.Name)
		if err != nil {
			return nil, err
		}
		l = s.newLease(&driver.Hold{Request: *r}, leave)
		var ctx context.Context
		ctx, l.cancel = context.WithCancel(s.ctx)
		s.wg.Go(func() { s.get(ctx, l, wait) })
	}
	if l.ending {
		return l, holdfast.ErrLost
	}
	l.callers++
	return l, nil
}

// answer tells a caller of a lease that was answered, or whose ctx has ended, what came of it: until when it may
// trust the lock, 0 if the store must be asked. With ErrLost the owner may ask anew when the lease is over.
func (s *Server) answer(ctx context.Context, l *lease) (driver.Instant, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l.callers--
	switch {
	case ctx.Err() != nil:
		if l.callers == 0 && l.hold.Wait && !l.told { // who only tries is answered soon, and may ask again
			l.cancel()
			if l.granted && !l.ending && !s.closed {
				s.giveBack(l, nil)
			}
		}
		return 0, ctx.Err()
	case l.ending && (l.granted || errors.Is(l.err, context.Canceled)):
		return 0, holdfast.ErrLost
	case l.err != nil:
		return 0, l.err
	case driver.Now().Sub(l.proved) > s.locks.TTL()/3:
		return 0, nil
	}
	l.told = true
	return s.schedule(l, l.keep), nil
}

// get asks the store for a lock until it answers, and as long as somebody waits.
func (s *Server) get(ctx context.Context, l *lease, wait time.Duration) {
	defer l.cancel()
	limited, cancel := ctx, func() {}
	if wait > 0 {
		limited, cancel = context.WithTimeout(ctx, wait)
	}
	defer cancel()
	request := l.hold.Request
	s.tell(holdfast.EventWaiting, l, nil)
	var h *driver.Hold
	var err error
	for {
		h, err = s.store.Acquire(limited, &request)
		s.heard(limited, err)
		if err == nil && !h.NoExpiry && driver.Now().Sub(h.ValidFrom) > h.TTL/3 { // it took long to arrive
			h.ValidFrom, err = s.renewNow(h)
		}
		again := errors.Is(err, holdfast.ErrLost) || request.Wait && errors.Is(err, holdfast.ErrUnavailable)
		if !again || !driver.SleepJitter(limited, 100*time.Millisecond) {
			break
		}
		if h != nil {
			_ = s.releaseNow(h)
		}
	}
	if errors.Is(err, holdfast.ErrLost) { // at the end of the wait
		err = holdfast.ErrUnavailable
	}
	if err != nil && ctx.Err() != nil { // all who waited have gone
		err = errors.Join(err, ctx.Err())
	}

	s.mu.Lock()
	if h != nil {
		l.hold = h
	}
	l.err = err
	switch {
	case err == nil && l.callers == 0 && request.Wait:
		l.err = context.Canceled
		s.giveBack(l, nil)
	case err == nil:
		l.granted, l.proved, l.since = true, h.ValidFrom, driver.Now()
		s.schedule(l, min(grace, l.keep))
	case h == nil && !request.Wait && errors.Is(err, holdfast.ErrHeld):
		s.forget(l)
	default:
		s.giveBack(l, nil)
	}
	err = l.err
	s.mu.Unlock()
	what := holdfast.EventAcquired
	if err != nil {
		what = holdfast.EventFailed
	}
	s.tell(what, l, err)
	close(l.answered) // not sooner, as a release may come at once
}
