// Package zk is a minimal ZooKeeper client for locks. It preserves the order of requests, never retries one, and
// never replaces an expired session.
package zk

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Config describes how to connect to an ensemble.
type Config struct {
	Servers []string // HOST:PORT
	TLS     *tls.Config
	Login   func() (user, password string, err error)

	ConnectTimeout time.Duration // per server, including the handshake
	TTL            time.Duration // how long holders trust the session without contact; less than SessionTimeout
	SessionTimeout time.Duration // whole milliseconds; a server that offers a different value is not used
}

// ErrExpired means that the session can no longer be used and its ephemeral nodes must be considered deleted.
var ErrExpired = errors.New("session expired")

// SessionTimeoutError means that a server does not allow the requested session timeout.
type SessionTimeoutError struct{ Requested, Offered time.Duration }

func (e SessionTimeoutError) Error() string {
	return fmt.Sprintf("server offers a session timeout of %v instead of %v", e.Offered, e.Requested)
}

// Session is a ZooKeeper session. It uses one connection at a time and reconnects in the background.
type Session struct {
	config Config
	ctx    context.Context // canceled on expiry or Disconnect
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu      sync.Mutex
	conn    *conn         // nil while disconnected
	dialErr error         // set if the last attempt reached no server
	changed chan struct{} // closed when conn or dialErr changes
	id      int64

	// The remaining fields belong to the goroutine that executes run.
	password    []byte
	zxid        int64          // the latest transaction seen
	lastContact driver.Instant // when the most recently acknowledged request was sent
}

// Open returns a new session and starts connecting in the background.
func Open(config Config) *Session {
	s := &Session{config: config, password: make([]byte, 16), changed: make(chan struct{})}
	s.config.Servers = slices.Clone(config.Servers)
	rand.Shuffle(len(s.config.Servers), func(i, j int) {
		s.config.Servers[i], s.config.Servers[j] = s.config.Servers[j], s.config.Servers[i]
	})
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.wg.Go(s.run)
	return s
}

// ID returns the session ID, or 0 before the first connection.
func (s *Session) ID() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.id
}

// Expired reports whether the session has expired or Disconnect has been called.
func (s *Session) Expired() bool { return s.ctx.Err() != nil }

// Do pipelines one or more requests, which the server executes in order, and waits up to [driver.RequestTimeout] for
// the replies. Every error matches [driver.ErrUnavailable] and leaves the outcome unknown. If the session has expired,
// the error also matches [ErrExpired].
func (s *Session) Do(ctx context.Context, ops ...Op) ([]Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	c, err := s.connected(ctx)
	if err != nil {
		return nil, unavailable(err)
	}
	return c.do(ctx, ops)
}

// WaitConnected blocks until the session is connected, every server has been tried, or ctx is done.
func (s *Session) WaitConnected(ctx context.Context) error {
	if _, err := s.connected(ctx); err != nil {
		return unavailable(err)
	}
	return nil
}

func (s *Session) connected(ctx context.Context) (*conn, error) {
	for {
		s.mu.Lock()
		c, dialErr, changed := s.conn, s.dialErr, s.changed
		s.mu.Unlock()
		switch {
		case s.Expired():
			return nil, ErrExpired
		case c != nil:
			return c, nil
		case dialErr != nil:
			return nil, dialErr
		}
		select {
		case <-changed:
		case <-s.ctx.Done():
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (s *Session) setConn(c *conn, dialErr error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn, s.dialErr = c, dialErr
	close(s.changed)
	s.changed = make(chan struct{})
}

// run keeps the session connected until it expires.
func (s *Session) run() {
	defer s.cancel()
	for {
		c, err := s.dialAll()
		if errors.Is(err, ErrExpired) {
			return
		}
		s.setConn(c, err)
		if err == nil {
			s.serve(c)
			s.setConn(nil, nil)
		}
		if !driver.SleepJitter(s.ctx, 200*time.Millisecond) {
			return
		}
	}
}

// serve reads from a connection until it fails or the server stops responding.
func (s *Session) serve(c *conn) {
	// Give up on a server early enough to move the session to another one.
	readTimeout := min(s.config.SessionTimeout/4, driver.RequestTimeout)
	s.wg.Go(func() { c.writeLoop(readTimeout / 4) })
	for {
		_ = c.net.SetReadDeadline(time.Now().Add(readTimeout))
		frame, err := c.readFrame()
		var sent driver.Instant
		var zxid int64
		if err == nil {
			sent, zxid, err = c.dispatch(frame)
		}
		if err != nil {
			c.fail(err)
			return
		}
		s.lastContact, s.zxid = max(s.lastContact, sent), max(s.zxid, zxid)
	}
}

// dialAll tries each server once, starting after the one used last.
func (s *Session) dialAll() (*conn, error) {
	var errs []error
	for range s.config.Servers {
		addr := s.config.Servers[0]
		s.config.Servers = append(s.config.Servers[1:], addr)
		c, err := s.dial(addr)
		if err == nil || errors.Is(err, ErrExpired) {
			return c, err
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	return nil, errors.Join(errs...)
}

func (s *Session) dial(addr string) (*conn, error) {
	deadline := time.Now().Add(s.config.ConnectTimeout)
	ctx, cancel := context.WithDeadline(s.ctx, deadline)
	defer cancel()
	dial := (&net.Dialer{}).DialContext
	if s.config.TLS != nil {
		dial = (&tls.Dialer{Config: s.config.TLS}).DialContext
	}
	start := driver.Now()
	n, err := dial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	_ = n.SetDeadline(deadline)
	c := newConn(s.ctx, n)
	if err = s.handshake(c, start); err != nil {
		c.fail(err)
		return nil, err
	}
	_ = n.SetDeadline(time.Time{})
	return c, nil
}

// handshake creates or resumes the session.
func (s *Session) handshake(c *conn, start driver.Instant) error {
	// After this long without contact, no holder trusts the session, so it is resumed only to be closed. Forgetting
	// the zxid lets the client reach an ensemble that has lost data, because a server rejects clients that have seen
	// later transactions than its own.
	stale := s.id != 0 && start.Sub(s.lastContact) > s.config.TTL
	if stale {
		s.zxid = 0
	}
	hello := appendLong(appendInt(nil, 0), s.zxid)
	hello = appendLong(appendInt(hello, int32(s.config.SessionTimeout.Milliseconds())), s.id)
	hello = append(appendBytes(hello, s.password), 0) // do not accept a read-only server
	if _, err := c.net.Write(appendBytes(nil, hello)); err != nil {
		return err
	}
	frame, err := c.readFrame()
	if stale && errors.Is(err, os.ErrDeadlineExceeded) {
		return ErrExpired // if only the replies are being lost, further attempts would keep the session alive
	} else if err != nil {
		return err
	}
	d := decoder{b: frame}
	d.int() // skip the protocol version
	timeout, id, password := time.Duration(d.int())*time.Millisecond, d.long(), d.text()
	switch {
	case d.err != nil:
		return d.err
	case timeout <= 0:
		return ErrExpired
	case stale:
		_, _ = c.net.Write(appendFrame(nil, 1, CloseSession()))
		_, _ = c.readFrame() // on failure, the session expires
		return ErrExpired
	case timeout != s.config.SessionTimeout:
		return SessionTimeoutError{s.config.SessionTimeout, timeout}
	}
	s.mu.Lock()
	s.id = id
	s.mu.Unlock()
	s.password, s.lastContact = []byte(password), start
	user, password, err := s.config.Login()
	if err == nil && user != "" {
		b := appendBytes(appendBytes(appendInt(nil, 0), "digest"), user+":"+password)
		_, err = c.net.Write(appendFrame(nil, xidAuth, Op{code: opAuth, body: b}))
	}
	return err
}

// Disconnect closes the connection and waits for its goroutines. Unless [CloseSession] was sent, the servers keep the
// session and its nodes until the session timeout elapses.
func (s *Session) Disconnect() {
	s.cancel()
	s.wg.Wait()
}
