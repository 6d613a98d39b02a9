package hazelcastlock

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// patience is how long a member may be silent before another one is asked.
const patience = 5 * time.Second

var errSilent = errors.New("no answer")

func unavailable(err error) error { return fmt.Errorf("%w: hazelcast: %w", driver.ErrUnavailable, err) }

// conn is a connection to one member, which answers requests in any order.
//
// If the member is silent for too long the connection is left: its requests fail, and new ones go to another member.
// But it is read on until the last answer, since the member may still carry out what it was asked.
type conn struct {
	store   *Store
	net     net.Conn
	cluster string // its id
	writing sync.Mutex

	// The store's mutex guards these.
	left    error // why there are no more requests
	last    uint64
	calls   map[uint64]*call // that are not answered yet
	watched bool             // Read wakes up when the next answer is late
}

// call is a request that was sent. The store's mutex guards what is not set from the beginning.
type call struct {
	session *session // that it proves alive
	party   *party   // for which it asks for a lock
	parked  bool     // the answer comes when the lock is free
	sent    driver.Instant

	done   chan struct{} // closed when there is an answer or err
	answer message
	err    error
}

func newCall(x *session) *call { return &call{session: x, done: make(chan struct{})} }

// finish gives the first answer or error to who waits. The store's mutex is held.
func (c *call) finish(answer message, err error) {
	if c.answer == nil && c.err == nil {
		c.answer, c.err = answer, err
		close(c.done)
	}
}

func (c *call) finished() bool { return c.answer != nil || c.err != nil }

// wait waits for the answer.
func (c *call) wait(ctx context.Context) (message, error) {
	select {
	case <-c.done:
		return c.answer, c.err
	case <-ctx.Done():
		return nil, unavailable(ctx.Err())
	}
}

// send sends a request. If the connection has been left, the call fails, but the request goes out.
func (c *conn) send(m message, r *call) {
	c.store.mu.Lock()
	r.sent = driver.Now()
	if c.left != nil {
		r.finish(nil, c.left)
	}
	c.last++
	id := c.last
	c.calls[id] = r
	if !c.watched && !r.parked && c.left == nil {
		c.watched = true
		_ = c.net.SetReadDeadline(time.Now().Add(patience))
	}
	c.store.mu.Unlock()
	c.writing.Lock()
	defer c.writing.Unlock()
	_ = c.net.SetWriteDeadline(time.Now().Add(patience))
	if _, err := c.net.Write(m.encode(id)); err != nil {
		_ = c.net.Close() // so the reader ends all calls
	}
}

// leave ends the use of the connection. The store's mutex is held.
func (c *conn) leave(why error) {
	if c.left != nil {
		return
	}
	c.left = unavailable(why)
	for _, r := range c.calls {
		r.finish(nil, c.left)
	}
}

// Read reads from the member. It fails only if the connection is broken.
func (c *conn) Read(b []byte) (int, error) {
	for {
		n, err := c.net.Read(b)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		c.look()
	}
}

// look leaves the connection if an answer is late.
func (c *conn) look() {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	now, next := driver.Now(), patience
	c.watched = false
	for _, r := range c.calls {
		if !r.parked {
			c.watched = true
			next = min(next, patience-now.Sub(r.sent))
		}
	}
	deadline := time.Time{}
	if next <= 0 {
		c.leave(errSilent)
	} else if c.watched {
		deadline = time.Now().Add(next)
	}
	_ = c.net.SetReadDeadline(deadline)
}

// serve takes answers until the connection is broken, or left and without calls.
func (c *conn) serve(in *bufio.Reader) {
	defer context.AfterFunc(c.store.ctx, func() { _ = c.net.Close() })()
	defer c.net.Close() //nolint:errcheck // nothing is lost
	for {
		m, err := readMessage(in)
		if err == nil && m[0].flags&flagWhole == flagWhole {
			err = c.take(m)
		}
		if err != nil {
			c.store.mu.Lock()
			c.leave(err)
			c.store.mu.Unlock()
			return
		}
	}
}

var errDone = errors.New("all is answered")

// take gives an answer to its call. Nobody waits for a lock that comes after its party is over: it is given back.
func (c *conn) take(m message) error {
	s := c.store
	s.mu.Lock()
	r := c.calls[m.id()]
	if r == nil {
		s.mu.Unlock()
		return nil
	}
	delete(c.calls, m.id())
	err := m.err()
	if x := r.session; x != nil && err == nil {
		x.heard = max(x.heard, r.sent)
	} else if x != nil && errors.Is(err, errOver) {
		x.over = true
	}
	r.finish(m, err)
	back := r.party != nil && r.party.over && err == nil && m.long(0) > 0
	idle := c.left != nil && len(c.calls) == 0
	s.mu.Unlock()
	if back {
		c.send(r.party.unlock(), newCall(r.session))
	} else if idle {
		return errDone
	}
	return nil
}

// connected gives the connection for new requests.
func (s *Store) connected(ctx context.Context) (*conn, error) {
	if c := s.current(); c != nil {
		return c, nil
	}
	if !s.dialing.enter(ctx) {
		return nil, unavailable(ctx.Err())
	}
	defer s.dialing.leave()
	if c := s.current(); c != nil {
		return c, nil
	}
	c, err := s.dialAll(ctx)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn = c
	return c, nil
}

func (s *Store) current() *conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn == nil || s.conn.left != nil {
		return nil
	}
	return s.conn
}

// dialAll tries each member once, and begins with another one each time.
func (s *Store) dialAll(ctx context.Context) (*conn, error) {
	var errs []error
	for range s.hosts {
		addr := s.hosts[0]
		s.hosts = append(s.hosts[1:], addr)
		c, err := s.dial(ctx, addr)
		if err == nil || errors.Is(err, errRefused) {
			return c, err
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
		if ctx.Err() != nil {
			break // else the next call would begin with the same one, which may be silent
		}
	}
	return nil, unavailable(errors.Join(errs...))
}

func (s *Store) dial(ctx context.Context, addr string) (*conn, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	dial := (&net.Dialer{}).DialContext
	if s.tls != nil {
		dial = (&tls.Dialer{Config: s.tls}).DialContext
	}
	n, err := dial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = n.Close() })
	c := &conn{store: s, net: n, calls: map[uint64]*call{}}
	in := bufio.NewReader(c)
	err = s.authenticate(c, in)
	if !stop() {
		err = errSilent // whatever the connection says, which is closed
	}
	if err != nil {
		_ = n.Close()
		return nil, err
	}
	s.wg.Go(func() { c.serve(in) })
	return c, nil
}

var errRefused = errors.New("hazelcast refuses the client")

// authenticate is the first request on a connection.
func (s *Store) authenticate(c *conn, in *bufio.Reader) error {
	user, password, err := s.login()
	if err != nil {
		return err
	}
	m := request(opAuthenticate, append(s.id[:], 1), text(s.cluster), optional(user), optional(password),
		text("GOH"), text("5.4.0"), text("holdfast"), frame{flagBegin, nil}, frame{flagEnd, nil})
	if _, err = c.net.Write(append([]byte("CP2"), m.encode(0)...)); err != nil {
		return err
	}
	if m, err = readMessage(in); err != nil {
		return err
	}
	const status, cluster = answerHead, answerHead + 1 + 17 + 1 + 4
	head := m[0].data
	switch {
	case m.err() != nil:
		return m.err()
	case len(head) < cluster+17:
		return errors.New("not a member of Hazelcast")
	case head[status] != 0:
		return fmt.Errorf("%w: wrong name of the cluster (%q), user or password", errRefused, s.cluster)
	}
	c.cluster = string(head[cluster : cluster+17])
	return nil
}

// gate lets one in at a time.
type gate chan struct{}

func (g gate) enter(ctx context.Context) bool {
	select {
	case g <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (g gate) leave() { <-g }
