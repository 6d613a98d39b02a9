// Package zk is a ZooKeeper client as far as locks need one: it has one session, repeats no request, and keeps the
// order of all that it sends.
package zk

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/batch"
)

// Config says how to reach the servers.
type Config struct {
	Servers []string // HOST:PORT
	TLS     *tls.Config
	Login   func() (user, password string, err error)
	Timeout time.Duration // of the session, which the servers may change
}

// ErrOver says that the session has ended, and its nodes with it.
var ErrOver = errors.New("the session has ended")

// Session is one session, over one connection at a time.
type Session struct {
	config Config
	groups batch.Group[[]Op, []Reply]
	ctx    context.Context // ends with the session
	end    context.CancelFunc
	wg     sync.WaitGroup

	mu      sync.Mutex
	conn    *conn         // nil if there is none
	down    error         // why none of the servers could be reached
	changed chan struct{} // closed when conn or down change
	id      int64
	timeout time.Duration // as granted

	// Only run uses these.
	password []byte
	zxid     int64          // of the last transaction that was seen
	heard    driver.Instant // when the last request that was answered was sent
}

// Open begins to make a session.
func Open(config Config) *Session {
	s := &Session{config: config, timeout: config.Timeout, password: make([]byte, 16), changed: make(chan struct{})}
	s.config.Servers = slices.Clone(config.Servers)
	rand.Shuffle(len(s.config.Servers), func(i, j int) {
		s.config.Servers[i], s.config.Servers[j] = s.config.Servers[j], s.config.Servers[i]
	})
	s.ctx, s.end = context.WithCancel(context.Background())
	s.wg.Go(s.run)
	return s
}

// ID is the number of the session, once a request has been answered.
func (s *Session) ID() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.id
}

// Timeout is how long the servers keep the session if they do not hear of it, once a request has been answered.
func (s *Session) Timeout() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.timeout
}

// patience is how long a server may be silent. It is asked four times as often.
func (s *Session) patience() time.Duration { return min(s.Timeout()/4, 10*time.Second) }

// Over tells whether the session has ended.
func (s *Session) Over() bool { return s.ctx.Err() != nil }

// Do sends requests together, which are carried out in order, and gives the answers. All errors match
// [driver.ErrUnavailable]; after one the requests may have been carried out or not. If the session has ended, it
// matches [ErrOver] too. A server that does not answer for a quarter of the timeout, or for 10 s, is given up.
func (s *Session) Do(ctx context.Context, ops ...Op) ([]Reply, error) {
	c, err := s.connected(ctx)
	if err != nil {
		return nil, unavailable(err)
	}
	return c.do(ctx, ops)
}

// Await returns when one of the nodes is gone or changed, and also when the connection breaks or ctx ends.
func (s *Session) Await(ctx context.Context, paths ...string) {
	if c, err := s.connected(ctx); err == nil {
		c.await(ctx, paths)
	}
}

func (s *Session) connected(ctx context.Context) (*conn, error) {
	for {
		s.mu.Lock()
		c, down, changed := s.conn, s.down, s.changed
		s.mu.Unlock()
		switch {
		case s.Over():
			return nil, ErrOver
		case c != nil:
			return c, nil
		case down != nil:
			return nil, down
		}
		select {
		case <-changed:
		case <-s.ctx.Done():
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (s *Session) set(c *conn, down error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn, s.down = c, down
	close(s.changed)
	s.changed = make(chan struct{})
}

// run keeps the session connected until it is over.
func (s *Session) run() {
	defer s.end()
	for {
		c, err := s.dialAll()
		if errors.Is(err, ErrOver) {
			return
		}
		s.set(c, err)
		if err == nil {
			s.serve(c)
			s.set(nil, nil)
		}
		if !driver.SleepJitter(s.ctx, 200*time.Millisecond) {
			return
		}
	}
}

// serve reads from a connection until it breaks.
func (s *Session) serve(c *conn) {
	patience := s.patience()
	s.wg.Go(func() { c.write(patience / 4) })
	for {
		_ = c.net.SetReadDeadline(time.Now().Add(patience))
		frame, err := c.readFrame()
		var sent driver.Instant
		var zxid int64
		if err == nil {
			sent, zxid, err = c.take(frame)
		}
		if err != nil {
			c.fail(err)
			return
		}
		s.heard, s.zxid = max(s.heard, sent), max(s.zxid, zxid)
	}
}

// dialAll tries each server once, and begins with another one each time.
func (s *Session) dialAll() (*conn, error) {
	var errs []error
	for range s.config.Servers {
		addr := s.config.Servers[0]
		s.config.Servers = append(s.config.Servers[1:], addr)
		c, err := s.dial(addr)
		if err == nil || errors.Is(err, ErrOver) {
			return c, err
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	return nil, errors.Join(errs...)
}

func (s *Session) dial(addr string) (*conn, error) {
	limit := max(s.patience()/time.Duration(len(s.config.Servers)), time.Second)
	ctx, cancel := context.WithTimeout(s.ctx, limit)
	defer cancel()
	dial := (&net.Dialer{}).DialContext
	if s.config.TLS != nil {
		dial = (&tls.Dialer{Config: s.config.TLS}).DialContext
	}
	began := driver.Now()
	n, err := dial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	_ = n.SetDeadline(time.Now().Add(limit))
	c := newConn(s.ctx, n)
	if err = s.shakeHands(c, began); err != nil {
		c.fail(err)
		return nil, err
	}
	_ = n.SetDeadline(time.Time{})
	return c, nil
}

// shakeHands begins the session or goes on with it.
func (s *Session) shakeHands(c *conn, began driver.Instant) error {
	// After so long a silence nobody trusts in the session any more, and who gave up a node may have given up to
	// delete it. So the session is ended. A server that lost its data would refuse who saw more than it has.
	stale := s.id != 0 && began.Sub(s.heard) > s.timeout*3/4
	if stale {
		s.zxid = 0
	}
	hello := appendLong(appendInt(nil, 0), s.zxid)
	hello = appendLong(appendInt(hello, int32(s.timeout.Milliseconds())), s.id)
	hello = append(appendBytes(hello, s.password), 0) // a server without a leader is of no use
	if _, err := c.net.Write(appendBytes(nil, hello)); err != nil {
		return err
	}
	frame, err := c.readFrame()
	if err != nil {
		return err
	}
	d := decoder{b: frame}
	d.int() // the version of the protocol
	timeout, id, password := time.Duration(d.int())*time.Millisecond, d.long(), d.text()
	switch {
	case d.err != nil:
		return d.err
	case timeout <= 0:
		return ErrOver
	case stale, s.id != 0 && timeout < s.timeout:
		_, _ = c.net.Write(appendFrame(nil, 1, Op{code: opClose}))
		_, _ = c.readFrame() // if it fails, the session runs out
		return ErrOver
	}
	s.mu.Lock()
	s.id, s.timeout = id, timeout
	s.mu.Unlock()
	s.password, s.heard = []byte(password), began
	user, password, err := s.config.Login()
	if err == nil && user != "" {
		b := appendBytes(appendBytes(appendInt(nil, 0), "digest"), user+":"+password)
		_, err = c.net.Write(appendFrame(nil, xidAuth, Op{code: opAuth, body: b}))
	}
	return err
}

// Close ends the session. If it still has nodes, the servers delete them when its timeout is over.
func (s *Session) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if replies, err := s.Do(ctx, GetEphemerals("/")); err == nil {
		if nodes, err := replies[0].List(); err == nil && len(nodes) == 0 {
			_, _ = s.Do(ctx, Op{code: opClose})
		}
	}
	s.end()
	s.wg.Wait()
}
