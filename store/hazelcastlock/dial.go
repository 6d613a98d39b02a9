package hazelcastlock

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/holdfast-go/holdfast/driver"
)

// A dialAttempt is one pass over the members, shared by all callers that need a connection.
type dialAttempt struct {
	done chan struct{} // closed once conn or err is set
	conn *conn
	err  error
}

// failed reports whether the attempt has finished and has no usable connection.
func (d *dialAttempt) failed() bool {
	select {
	case <-d.done:
		return d.err != nil || d.conn.closed()
	default:
		return false
	}
}

// connect returns the current connection, dialing if there is none. Dialing continues even if ctx is done, so that
// callers with short deadlines still get past an unresponsive member.
func (s *Store) connect(ctx context.Context) (*conn, error) {
	s.mu.Lock()
	d := s.lastDial
	if d == nil || d.failed() {
		d = &dialAttempt{done: make(chan struct{})}
		s.lastDial = d
		s.wg.Go(func() {
			d.conn, d.err = s.dialAll()
			close(d.done)
		})
	}
	s.mu.Unlock()
	select {
	case <-d.done:
		return d.conn, d.err
	case <-ctx.Done():
		return nil, unavailable(ctx.Err())
	}
}

// dialAll tries each member once, starting after the one used last.
func (s *Store) dialAll() (*conn, error) {
	var errs []error
	for range s.hosts {
		addr := s.hosts[s.nextHost]
		s.nextHost = (s.nextHost + 1) % len(s.hosts)
		c, err := s.dial(addr)
		if err == nil || errors.Is(err, errAuthentication) {
			return c, err
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	return nil, unavailable(errors.Join(errs...))
}

func (s *Store) dial(addr string) (*conn, error) {
	user, password, err := s.login()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.connectTimeout)
	defer cancel()
	dial := (&net.Dialer{}).DialContext
	if s.tls != nil {
		dial = (&tls.Dialer{Config: s.tls}).DialContext
	}
	n, err := dial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	c := newConn(n)
	stop := context.AfterFunc(ctx, func() { c.close(errTimeout) })
	err = c.authenticate(s.clientID, s.clusterName, user, password)
	if !stop() {
		err = errTimeout
	} else if err == nil {
		err = s.checkCluster(c)
	}
	if err != nil {
		c.close(err)
		return nil, err
	}
	s.wg.Go(func() {
		defer context.AfterFunc(s.ctx, func() { c.close(net.ErrClosed) })()
		c.readLoop()
	})
	return c, nil
}

// checkCluster rejects a member of another cluster for as long as holders may trust the current session. A member
// that restarts while cut off from its peers forms such a cluster, and switching to it would lose every lock.
func (s *Store) checkCluster(c *conn) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old := s.session; old != nil && old.clusterID != c.clusterID && driver.Now().Sub(old.confirmedAt) < s.ttl {
		return errors.New("the member belongs to a different cluster than this client's session")
	}
	return nil
}
