package zklock

import (
	"context"
	"errors"
	"sync"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// A session owns the nodes of all the client's contenders, and keeps them for as long as it lives.
type session struct {
	*zk.Session

	mu          sync.Mutex
	confirmedAt driver.Instant
}

func openSession(config zk.Config) *session { return &session{Session: zk.Open(config)} }

// confirm records that a quorum has committed a request that was sent in the session at the given instant.
func (sess *session) confirm(sent driver.Instant) {
	sess.mu.Lock()
	defer sess.mu.Unlock()
	sess.confirmedAt = max(sess.confirmedAt, sent)
}

// validFrom returns the instant from which the session is known to last for another TTL.
func (sess *session) validFrom() driver.Instant {
	sess.mu.Lock()
	defer sess.mu.Unlock()
	return sess.confirmedAt
}

// noteDenial picks up a new password if err suggests that the current one is out of date.
func (sess *session) noteDenial(err error) {
	if errors.Is(err, driver.ErrDenied) {
		sess.RefreshLogin()
	}
}

// currentSession returns the client's session, replacing it first if it has expired.
func (s *store) currentSession() *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.session.Expired() {
		s.session.Disconnect()
		s.session = openSession(s.config)
	}
	return s.session
}

// admit calls request when it may send something that is neither a renewal nor a release.
func (s *store) admit(ctx context.Context, sess *session, request func(context.Context) error) error {
	return s.gate.Do(ctx, func(ctx context.Context) error {
		if err := sess.Ready(ctx); err != nil {
			return err
		}
		return request(ctx)
	})
}

// do sends requests that are neither renewals nor releases, and returns their replies.
func (s *store) do(ctx context.Context, sess *session, ops ...zk.Op) (replies []zk.Reply, err error) {
	err = s.admit(ctx, sess, func(ctx context.Context) error {
		replies, err = sess.Do(ctx, ops...)
		return err
	})
	return replies, err
}

// confirmNodes has a quorum confirm that the session is alive, and returns the paths of its nodes that begin with
// prefix. A read alone, even after a sync, could be served by a leader that has been replaced, or miss a node whose
// creation is still in progress.
func (s *store) confirmNodes(ctx context.Context, sess *session, prefix string) ([]string, error) {
	sent := driver.Now()
	replies, err := sess.Do(ctx, zk.Check(s.root), zk.GetEphemerals(prefix))
	if err != nil {
		return nil, err
	}
	err = replies[0].WriteErr()
	if errors.Is(err, zk.ErrNoNode) {
		return nil, nil // the root was deleted, and every lock with it
	}
	if err != nil {
		sess.noteDenial(err)
		return nil, err
	}
	sess.confirm(sent)
	return replies[1].List()
}
