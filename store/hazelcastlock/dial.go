package hazelcastlock

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

// A dialAttempt is one pass over the members, shared by all callers that need a connection.
type dialAttempt struct {
	done chan struct{} // closed once conn or err is set
	conn *conn
	err  error
}

// connect returns the current connection. It dials if there is none, or if the connection has been silent for as long
// as patience. Dialing continues even if ctx is done, so that callers with short deadlines still get past an
// unresponsive member.
func (s *store) connect(ctx context.Context, patience time.Duration) (*conn, error) {
	d := s.currentDial(patience)
	select {
	case <-d.done:
		return d.conn, d.err
	case <-ctx.Done():
		return nil, unavailable(ctx.Err())
	}
}

// currentDial returns the attempt that is in progress or has produced a usable connection. If necessary, it starts one.
func (s *store) currentDial(patience time.Duration) *dialAttempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := s.lastDial; last != nil {
		select {
		case <-last.done:
		default:
			return last
		}
		if last.conn != nil && last.conn.usable(patience) {
			return last
		}
		if last.conn != nil {
			close(last.conn.replaced)
		}
	}
	d := &dialAttempt{done: make(chan struct{})}
	s.lastDial = d
	s.wg.Go(func() {
		c, err := s.dialer.Connect(s.ctx)
		if err != nil {
			d.err = unavailable(err)
			close(d.done)
			return
		}
		d.conn = c
		close(d.done)
		s.serve(c)
	})
	return d
}

// serve delivers a connection's responses until it fails, the store is closed, or it has been replaced for a while.
func (s *store) serve(c *conn) {
	defer c.close(net.ErrClosed)
	failed := make(chan struct{})
	s.wg.Go(func() {
		defer close(failed)
		c.readLoop()
	})
	select {
	case <-c.replaced:
	case <-failed:
	case <-s.ctx.Done():
	}
	// A silent connection may only be slow, and a late response still confirms a renewal.
	linger := min(max(s.ttl, driver.RequestTimeout), driver.DefaultTTL)
	select {
	case <-time.After(linger):
	case <-failed:
	case <-s.ctx.Done():
	}
}

// dial connects to a member and logs in.
func (s *store) dial(ctx context.Context, addr string) (*conn, error) {
	user, password, err := s.login()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", driver.ErrDenied, err)
	}
	n, err := dsn.Dial(ctx, &net.Dialer{}, "tcp", addr, s.tls)
	if err != nil {
		return nil, dsn.ExplainTLS(err)
	}
	c := newConn(n)
	stop := context.AfterFunc(ctx, func() { c.close(ctx.Err()) })
	defer stop()
	start := driver.Now()
	err = c.authenticate(s.clientID, s.clusterName, user, password)
	if err == nil {
		err = s.checkCluster(c)
	}
	if err != nil {
		c.close(err)
		return nil, err
	}
	c.roundTrip = driver.Now().Sub(start)
	return c, nil
}

// checkCluster rejects a member of another cluster for as long as holders may trust the current session. A member
// that restarts while cut off from its peers forms such a cluster, and switching to it would lose every lock.
func (s *store) checkCluster(c *conn) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.session
	if old == nil || old.clusterID == c.clusterID {
		return nil
	}
	if driver.Now().Sub(old.confirmedAt) < s.ttl {
		return errors.New("the member belongs to a different cluster than this client's session")
	}
	return nil
}
