package hazelcastlock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// session is what the cluster keeps the locks of a client with. The store's mutex guards what may change.
type session struct {
	cluster string
	group   message // the id of its CP group
	id      int64
	ttl     time.Duration // since the last request, as the members are configured

	heard   driver.Instant // when the last request was sent that proved it
	over    bool
	parties map[string]*party // by the ids of their requests: all that may have something in the cluster
}

// party is an owner that holds a name, waits for it, or has asked for it. In Hazelcast it is a thread of its own, so
// no request for one party can change another. The store's mutex guards what may change.
type party struct {
	session *session
	name    string
	thread  int64
	waits   bool // it has been refused, and stands in the queue from then on
	over    bool // it is released
	uid     uuid // of its request for the lock. Repeated with it, the request has the same answer
	call    *call
}

func newUUID() uuid {
	return uuid(appendLong(appendLong([]byte{0}, rand.Uint64()), rand.Uint64()))
}

func (p *party) request(op uint32, uid uuid, more ...byte) message {
	numbers := appendLong(appendLong(make([]byte, 0, 64), p.session.id), p.thread)
	return request(op, append(append(numbers, uid[:]...), more...), append(p.session.group, text(p.name))...)
}

// tryLock waits for the lock for so many milliseconds, and if they are negative for ever.
func (p *party) tryLock(uid uuid, wait int64) message {
	return p.request(opTryLock, uid, appendLong(nil, wait)...)
}

func (p *party) unlock() message { return p.request(opUnlock, newUUID()) }

// send sends a request to a member of the session's cluster.
func (s *Store) send(ctx context.Context, m message, r *call) {
	c, err := s.connected(ctx)
	if err == nil && r.session.cluster == c.cluster {
		c.send(m, r)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil { // another cluster, which may have given the number of the session to another client
		r.session.over, err = true, errOver
	}
	r.finish(nil, err)
}

func (s *Store) ask(ctx context.Context, x *session, m message) (message, error) {
	r := newCall(x)
	s.send(ctx, m, r)
	return r.wait(ctx)
}

// proved gives the session if it lived at an instant.
func (s *Store) proved(since driver.Instant) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	if x := s.session; x != nil && !x.over && x.heard >= since {
		return x
	}
	return nil
}

// live gives a session that lives at or after an instant. It answers within a third of the TTL.
//
// After a silence of more than the TTL nobody trusts in the session any more, and who gave up a lock may have given up
// to release it. So the session is ended.
func (s *Store) live(ctx context.Context, ttl time.Duration, since driver.Instant) (*session, error) {
	if x := s.proved(since); x != nil {
		return x, nil
	}
	ctx, cancel := context.WithTimeout(ctx, ttl/3)
	defer cancel()
	if !s.making.enter(ctx) {
		return nil, unavailable(errSilent)
	}
	defer s.making.leave()
	if x := s.proved(since); x != nil {
		return x, nil
	}
	if x := s.proved(0); x != nil && s.proved(driver.Now().Add(-ttl)) == nil {
		if err := s.end(ctx, x); err != nil {
			return nil, err
		}
	} else if x != nil {
		_, err := s.ask(ctx, x, request(opHeartbeat, appendLong(nil, x.id), x.group...))
		if !errors.Is(err, errOver) {
			return x, err
		}
	}
	return s.begin(ctx)
}

// end ends a session, and with it all that it has.
func (s *Store) end(ctx context.Context, x *session) error {
	nobody := &session{cluster: x.cluster} // the answer does not prove that x lives
	_, err := s.ask(ctx, nobody, request(opCloseSession, appendLong(nil, x.id), x.group...))
	if errors.Is(err, errOver) {
		return nil
	}
	return err
}

var errNoCP = fmt.Errorf("%w: FencedLock needs the CP Subsystem of Hazelcast: up to 5.4 set cp-member-count to 3 or "+
	"more, from 5.5 on use the Enterprise Edition", driver.ErrUnsupported)

// begin makes a new session.
func (s *Store) begin(ctx context.Context) (*session, error) {
	c, err := s.connected(ctx)
	if err != nil {
		return nil, err
	}
	x := &session{cluster: c.cluster, parties: map[string]*party{}}
	answer, err := s.ask(ctx, x, request(opCreateGroup, nil, text("holdfast")))
	if errors.Is(err, driver.ErrUnsupported) {
		return nil, errNoCP
	} else if err != nil {
		return nil, err
	}
	group, name, err := answer.group()
	if err != nil {
		return nil, err
	}
	if name != "default" { // that of the lock: the members keep locks without the CP Subsystem, and may lose them
		return nil, errNoCP
	}
	x.group = slices.Clip(group)
	answer, err = s.ask(ctx, x, request(opCreateSession, nil, append(x.group, text(s.name))...))
	if err != nil {
		return nil, err
	}
	x.id, x.ttl = answer.long(0), time.Duration(answer.long(8))*time.Millisecond
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.session != nil {
		s.session.over = true
	}
	s.session = x
	return x, nil
}
