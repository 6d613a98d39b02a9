package hazelcastlock

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// maxHeartbeatInterval bounds how long a waiter goes without checking that its member still has a quorum.
const maxHeartbeatInterval = 2 * time.Second

// errResend means that a lock request has to be sent again, because its connection has been replaced.
var errResend = unavailable(errors.New("the member did not respond in time"))

// Acquire implements [driver.Store]. The first request never waits, so that a timeout can distinguish a held lock
// from an unavailable cluster.
func (s *store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	info := s.Info()
	if err := info.Check(r); err != nil {
		return nil, err
	}
	held := false
	for {
		h, err := s.lock(ctx, r)
		switch { // every case that does not return sends another request
		case errors.Is(err, driver.ErrHeld) && r.Wait && ctx.Err() == nil:
			held = true
		case errors.Is(err, errSessionExpired): // the cluster periodically closes sessions that hold nothing
		case errors.Is(err, errWaitCanceled): // by a concurrent call for the same owner
		case errors.Is(err, errResend): // on the new connection
		case err != nil && held && ctx.Err() != nil:
			return nil, driver.ErrHeld
		default:
			return h, err
		}
	}
}

// A lockCall is a lock request that has been sent.
type lockCall struct {
	call
	conn       *conn
	contender  *contender
	invocation uuid
}

// lock sends one lock request for r and waits for its result.
func (s *store) lock(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	sess, err := s.currentSession(ctx)
	if err != nil {
		return nil, err
	}
	var pending *lockCall
	err = s.gate.Do(ctx, func(ctx context.Context) (err error) {
		pending, err = s.sendLock(ctx, sess, r)
		if err == nil && !pending.blocking {
			_, err = pending.wait(ctx)
		}
		return err
	})
	if err == nil && pending.blocking {
		err = s.awaitGrant(ctx, pending)
	}
	if err != nil {
		return nil, err
	}
	return s.claim(pending, r)
}

// sendLock registers r and sends its current lock request.
//
// A lock request that gets no response has to be undone for the rest of the session, so sendLock sends few of them to
// a member that may not respond.
func (s *store) sendLock(ctx context.Context, sess *session, r *driver.Request) (*lockCall, error) {
	conn, err := s.connectSession(ctx, sess, driver.RequestTimeout)
	if err != nil {
		return nil, err
	}
	if !conn.hasAnswered() { // a member without a quorum still accepts connections
		if err := s.heartbeat(ctx, sess, driver.RequestTimeout); err != nil {
			return nil, err
		}
	}
	select {
	case conn.lockSlots <- struct{}{}:
	case <-conn.replaced:
		return nil, errResend
	case <-ctx.Done():
		return nil, unavailable(ctx.Err())
	}
	freeSlot := sync.OnceFunc(func() { <-conn.lockSlots })

	s.mu.Lock()
	c := s.register(sess, r)
	c.unresolved++
	m := c.lockRequest()
	pending := &lockCall{conn: conn, contender: c, invocation: c.invocation}
	pending.blocking = c.waiting()
	s.mu.Unlock()

	pending.onResult = func(result *call) {
		freeSlot()
		s.resolve(c, result)
	}
	conn.send(m, &pending.call)
	if pending.blocking {
		freeSlot()
	}
	return pending, nil
}

// register returns the contender for r, creating it on the first attempt. The caller must hold s.mu.
func (s *store) register(sess *session, r *driver.Request) *contender {
	c := sess.contenders[r.ID()]
	if c == nil {
		s.lastThreadID++
		c = &contender{session: sess, name: r.Name, threadID: s.lastThreadID, invocation: newUUID()}
		sess.contenders[r.ID()] = c
	} else if c.waiting() && !r.Wait {
		c.queued = false
		c.invocation = newUUID() // a new invocation cancels the earlier wait
	}
	return c
}

// resolve records the result of a lock request, even if its caller has given up.
func (s *store) resolve(c *contender, r *call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.session.observe(r)
	if errors.Is(r.err, driver.ErrUnavailable) {
		return
	}
	c.unresolved--
	if _, orphaned := s.orphans[c]; orphaned {
		s.scheduleUnlock(c, 0)
	}
}

// awaitGrant waits for the response to a blocking lock request.
func (s *store) awaitGrant(ctx context.Context, pending *lockCall) error {
	interval := min(s.ttl/4, maxHeartbeatInterval)
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-pending.done:
			return pending.err
		case <-pending.conn.replaced:
			return errResend // with the same invocation, which keeps its place in the queue
		case <-ctx.Done():
			return driver.ErrHeld
		case <-ticker.C:
			err := s.keepAlive(ctx, pending.contender.session, interval/2)
			if err != nil && ctx.Err() == nil {
				return err
			}
		}
	}
}

// keepAlive sends a heartbeat on behalf of all waiters, because waiting does not extend the session. It does nothing
// if another request sent within maxAge serves the purpose.
func (s *store) keepAlive(ctx context.Context, sess *session, maxAge time.Duration) error {
	s.mu.Lock()
	now := driver.Now()
	due := sess.expired || now.Sub(max(sess.confirmedAt, sess.probedAt)) >= maxAge
	if due {
		sess.probedAt = now
	}
	s.mu.Unlock()
	if !due {
		return nil
	}
	return s.gate.Do(ctx, func(ctx context.Context) error { return s.heartbeat(ctx, sess, driver.RequestTimeout) })
}

// claim turns the response to a lock request into a hold. If the lock was taken, it returns ErrHeld and either
// prepares the contender to wait or retires it.
func (s *store) claim(answered *lockCall, r *driver.Request) (*driver.Hold, error) {
	c := answered.contender
	token := uint64(answered.response.long(0))
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case c.retired || c.invocation != answered.invocation:
		return nil, errWaitCanceled
	case token != 0:
		c.token = token
		return &driver.Hold{Request: *r, Token: token, ValidFrom: c.session.confirmedAt, State: c}, nil
	case r.Wait:
		c.queued = true
		c.invocation = newUUID()
	default:
		c.retire(r)
		if c.unresolved > 0 {
			s.scheduleUnlock(c, 0)
		}
	}
	return nil, driver.ErrHeld
}
