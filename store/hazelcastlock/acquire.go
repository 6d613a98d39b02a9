package hazelcastlock

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// maxHeartbeatInterval bounds how long a waiter goes without checking that its member still has a quorum.
const maxHeartbeatInterval = 2 * time.Second

// Acquire implements [driver.Store]. The first request never waits, so that a timeout can distinguish a held lock
// from an unavailable cluster.
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if err := s.checkRequest(r); err != nil {
		return nil, err
	}
	held := false
	for {
		h, err := s.lock(ctx, r)
		switch {
		case errors.Is(err, driver.ErrHeld) && r.Wait && ctx.Err() == nil:
			held = true
		case errors.Is(err, errSessionExpired): // the cluster periodically closes sessions that hold nothing
		case errors.Is(err, errWaitCanceled): // by a concurrent call for the same owner
		case err != nil && held && ctx.Err() != nil:
			return nil, driver.ErrHeld
		default:
			return h, err
		}
	}
}

// lock sends one lock request for r and waits for its result.
func (s *Store) lock(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	requestCtx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	sess, err := s.currentSession(requestCtx)
	if err != nil {
		return nil, err
	}
	conn, err := s.connectSession(requestCtx, sess)
	if err != nil {
		return nil, err
	}

	s.mu.Lock()
	c := s.register(sess, r)
	c.unresolved++
	m, invocation := c.lockRequest(), c.invocation
	pending := &call{blocking: c.queued && c.token == 0, onResult: func(r *call) { s.resolve(c, r) }}
	s.mu.Unlock()

	var response message
	if conn.send(m, pending); pending.blocking {
		response, err = s.awaitGrant(ctx, sess, pending)
	} else {
		response, err = pending.wait(requestCtx)
	}
	if err != nil {
		return nil, err
	}
	return s.claim(c, r, invocation, uint64(response.long(0)))
}

// register returns the contender for r, creating it on the first attempt. The caller must hold s.mu.
func (s *Store) register(sess *session, r *driver.Request) *contender {
	c := sess.contenders[r.ID()]
	if c == nil {
		s.lastThreadID++
		c = &contender{session: sess, name: r.Name, threadID: s.lastThreadID, invocation: newUUID()}
		sess.contenders[r.ID()] = c
	} else if c.queued && c.token == 0 && !r.Wait {
		c.queued, c.invocation = false, newUUID() // a new invocation cancels the earlier wait
	}
	return c
}

// resolve records the result of a lock request, even if its caller has given up.
func (s *Store) resolve(c *contender, r *call) {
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

// awaitGrant waits for a blocking lock request. It sends heartbeats, because waiting does not extend the session.
func (s *Store) awaitGrant(ctx context.Context, sess *session, pending *call) (message, error) {
	interval := min(s.ttl/4, maxHeartbeatInterval)
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-pending.done:
			return pending.response, pending.err
		case <-ctx.Done():
			return nil, driver.ErrHeld
		case <-ticker.C:
			if err := s.heartbeat(ctx, sess, interval/2); err != nil && ctx.Err() == nil {
				return nil, err
			}
		}
	}
}

// claim turns the response to a lock request into a hold. If the lock was taken, it returns ErrHeld and either
// prepares c to wait or retires it.
func (s *Store) claim(c *contender, r *driver.Request, invocation uuid, token uint64) (*driver.Hold, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case c.retired || c.invocation != invocation:
		return nil, errWaitCanceled
	case token != 0:
		c.token = token
		return &driver.Hold{Request: *r, Token: token, ValidFrom: c.session.confirmedAt, State: c}, nil
	case r.Wait:
		c.queued, c.invocation = true, newUUID()
	default:
		c.retire(r)
		if c.unresolved > 0 {
			s.scheduleUnlock(c, 0)
		}
	}
	return nil, driver.ErrHeld
}
