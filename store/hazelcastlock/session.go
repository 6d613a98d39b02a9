package hazelcastlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// A session is a CP session, which owns all locks of a client. Every request in the session extends it.
type session struct {
	clusterID string
	group     message // the CP group's ID in wire format
	id        int64
	ttl       time.Duration // as configured on the members

	// The remaining fields are guarded by Store.mu.
	confirmedAt driver.Instant // when the most recent successful request was sent
	expired     bool
	contenders  map[string]*contender // by request ID
}

// request builds a heartbeat or close request.
func (sess *session) request(op uint32) message {
	return newRequest(op, appendLong(nil, sess.id), sess.group...)
}

// observe updates the session from the result of one of its requests. The caller must hold Store.mu.
func (sess *session) observe(r *call) {
	if r.err == nil {
		sess.confirmedAt = max(sess.confirmedAt, r.sent)
	} else if errors.Is(r.err, errSessionExpired) {
		sess.expired = true
	}
}

// connectSession returns a connection to the session's cluster. If the cluster has been replaced, the session counts
// as expired, because the new cluster may have assigned its ID to another client.
func (s *Store) connectSession(ctx context.Context, sess *session) (*conn, error) {
	c, err := s.connect(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if sess.expired || err == nil && c.clusterID != sess.clusterID {
		sess.expired = true
		return nil, errSessionExpired
	}
	return c, err
}

// invoke sends a request in a session and waits up to [driver.RequestTimeout] for the response.
func (s *Store) invoke(ctx context.Context, sess *session, m message) (message, error) {
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	c, err := s.connectSession(ctx, sess)
	if err != nil {
		return nil, err
	}
	return c.send(m, &call{onResult: func(r *call) {
		s.mu.Lock()
		defer s.mu.Unlock()
		sess.observe(r)
	}}).wait(ctx)
}

// heartbeat extends the session, unless a request sent within maxAge has already done so.
func (s *Store) heartbeat(ctx context.Context, sess *session, maxAge time.Duration) error {
	s.mu.Lock()
	recent := driver.Now().Sub(sess.confirmedAt) < maxAge
	s.mu.Unlock()
	if recent {
		return nil
	}
	_, err := s.invoke(ctx, sess, sess.request(opHeartbeat))
	return err
}

// currentSession returns the client's session, creating one if there is none or it is known to have expired.
func (s *Store) currentSession(ctx context.Context) (*session, error) {
	select {
	case s.sessionLock <- struct{}{}:
		defer func() { <-s.sessionLock }()
	case <-ctx.Done():
		return nil, unavailable(ctx.Err())
	}
	s.mu.Lock()
	sess := s.session
	usable := sess != nil && !sess.expired
	s.mu.Unlock()
	if usable {
		return sess, nil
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

var errNoCPSubsystem = fmt.Errorf("%w: the Hazelcast cluster has no CP Subsystem; set cp-member-count to 3 or more "+
	"(from version 5.5, this requires the Enterprise Edition)", driver.ErrUnsupported)

func (s *Store) createSession(ctx context.Context) (*session, error) {
	c, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}
	response, err := c.send(newRequest(opCreateGroup, nil, text("holdfast")), &call{}).wait(ctx)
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
	response, err = c.send(newRequest(opCreateSession, nil, append(sess.group, text(s.clientName))...), &call{}).wait(ctx)
	if err != nil {
		return nil, err
	}
	sess.id, sess.ttl = response.long(0), time.Duration(response.long(8))*time.Millisecond
	if sess.ttl < s.ttl {
		return nil, &driver.SessionTTLError{
			Requested: s.ttl, Nearest: sess.ttl, Remedy: "raise session-time-to-live-seconds on the Hazelcast members",
		}
	}
	return sess, nil
}
