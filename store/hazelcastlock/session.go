package hazelcastlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
)

// A session is a CP session, which owns all locks of a client. Every request in the session extends it.
type session struct {
	clusterID string
	group     message // the CP group's ID in wire format
	id        int64
	ttl       time.Duration // as configured on the members

	// The remaining fields are guarded by store.mu.
	confirmedAt driver.Instant // when the most recent successful request was sent
	probedAt    driver.Instant // when a waiter last decided to send a heartbeat
	expired     bool
	contenders  map[string]*contender // by request ID
}

// request builds a heartbeat or close request.
func (sess *session) request(op uint32) message {
	return newRequest(op, appendLong(nil, sess.id), sess.group...)
}

// observe updates the session from the result of one of its requests. The caller must hold store.mu.
func (sess *session) observe(r *call) {
	if r.err == nil {
		sess.confirmedAt = max(sess.confirmedAt, r.sent)
	} else if errors.Is(r.err, errSessionExpired) {
		sess.expired = true
	}
}

// connectSession returns a connection to the session's cluster. If the cluster has been replaced, the session counts
// as expired, because the new cluster may have assigned its ID to another client.
func (s *store) connectSession(ctx context.Context, sess *session, patience time.Duration) (*conn, error) {
	c, err := s.connect(ctx, patience)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && c.clusterID != sess.clusterID {
		sess.expired = true
	}
	if sess.expired {
		return nil, errSessionExpired
	}
	return c, err
}

// invoke sends a request in a session and waits for the response until ctx is done. The caller must have passed through
// the gate. For patience, see connect.
func (s *store) invoke(ctx context.Context, sess *session, m message, patience time.Duration) (message, error) {
	c, err := s.connectSession(ctx, sess, patience)
	if err != nil {
		return nil, err
	}
	pending := &call{onResult: func(r *call) {
		s.mu.Lock()
		defer s.mu.Unlock()
		sess.observe(r)
	}}
	return c.send(m, pending).wait(ctx)
}

// heartbeat extends the session. It is called like invoke.
func (s *store) heartbeat(ctx context.Context, sess *session, patience time.Duration) error {
	_, err := s.invoke(ctx, sess, sess.request(opHeartbeat), patience)
	return err
}

// currentSession returns the client's session, creating one if there is none or it is known to have expired.
func (s *store) currentSession(ctx context.Context) (*session, error) {
	if sess := s.liveSession(); sess != nil {
		return sess, nil
	}
	lockCtx, cancel := netcall.WithRequestTimeout(ctx)
	defer cancel()
	select {
	case s.sessionLock <- struct{}{}:
		defer func() { <-s.sessionLock }()
	case <-lockCtx.Done():
		return nil, unavailable(lockCtx.Err())
	}
	if sess := s.liveSession(); sess != nil {
		return sess, nil // another caller has just created it
	}
	sess, err := s.createSession(ctx)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.session = sess
	return sess, nil
}

// liveSession returns the client's session, or nil if there is none or it is known to have expired.
func (s *store) liveSession() *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.session == nil || s.session.expired {
		return nil
	}
	return s.session
}

// shortSessionError means that the members end sessions before the client's TTL has elapsed.
type shortSessionError struct{ ttl, sessionTTL time.Duration }

func (e shortSessionError) Error() string {
	return fmt.Sprintf("%v TTL %v: use at most %v, or raise session-time-to-live-seconds on the Hazelcast members",
		driver.ErrInvalid, e.ttl, e.sessionTTL)
}

func (e shortSessionError) Unwrap() error { return driver.ErrInvalid }

var errNoCPSubsystem = fmt.Errorf("%w: the Hazelcast cluster has no CP Subsystem; set cp-member-count to 3 or more "+
	"(from version 5.5, this requires the Enterprise Edition)", driver.ErrUnsupported)

func (s *store) createSession(ctx context.Context) (*session, error) {
	var c *conn // both requests must go to the same cluster
	request := func(m message) (response message, err error) {
		err = s.gate.Do(ctx, func(ctx context.Context) (err error) {
			if c == nil {
				c, err = s.connect(ctx, driver.RequestTimeout)
			}
			if err == nil {
				response, err = c.send(m, &call{}).wait(ctx)
			}
			return err
		})
		return response, err
	}
	response, err := request(newRequest(opCreateGroup, nil, text("holdfast")))
	if errors.Is(err, driver.ErrUnsupported) {
		return nil, errNoCPSubsystem
	} else if err != nil {
		return nil, err
	}
	group, name, err := response.group()
	if err != nil {
		return nil, err
	}
	if name != "default" { // in unsafe mode, which can lose locks, the group is named after the object
		return nil, errNoCPSubsystem
	}
	sess := &session{
		clusterID: c.clusterID, group: slices.Clip(group), confirmedAt: driver.Now(), contenders: map[string]*contender{},
	}
	response, err = request(newRequest(opCreateSession, nil, append(sess.group, text(s.clientName))...))
	if err != nil {
		return nil, err
	}
	sess.id = response.long(0)
	sess.ttl = time.Duration(response.long(8)) * time.Millisecond
	if sess.ttl < s.ttl {
		return nil, shortSessionError{ttl: s.ttl, sessionTTL: sess.ttl}
	}
	return sess, nil
}
