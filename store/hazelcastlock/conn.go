package hazelcastlock

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

var errTimeout = errors.New("the member did not respond in time")

func unavailable(err error) error { return fmt.Errorf("%w: hazelcast: %w", driver.ErrUnavailable, err) }

// conn is a connection to one member, which may respond to requests in any order. It is closed as soon as a request
// times out or the member reports that it cannot serve one, so that the next request goes to another member.
type conn struct {
	net       net.Conn
	in        *bufio.Reader
	clusterID string

	mu       sync.Mutex
	err      error // why the connection was closed
	lastID   uint64
	inFlight map[uint64]*call // by correlation ID
}

func newConn(n net.Conn) *conn {
	return &conn{net: n, in: bufio.NewReader(n), inFlight: map[uint64]*call{}}
}

// A call is a request and its eventual result.
type call struct {
	blocking bool        // the member responds only when the lock is granted, so no timeout applies
	onResult func(*call) // if not nil, runs before done is closed

	sent     driver.Instant
	timeout  *time.Timer
	done     chan struct{} // closed once response and err are set
	response message
	err      error
}

func (r *call) finish(response message, err error) {
	if r.timeout != nil {
		r.timeout.Stop()
	}
	r.response, r.err = response, err
	if r.onResult != nil {
		r.onResult(r)
	}
	close(r.done)
}

func (r *call) wait(ctx context.Context) (message, error) {
	select {
	case <-r.done:
		return r.response, r.err
	case <-ctx.Done():
		return nil, unavailable(ctx.Err())
	}
}

// send writes m and returns r, which receives the result.
func (c *conn) send(m message, r *call) *call {
	r.sent, r.done = driver.Now(), make(chan struct{})
	c.mu.Lock()
	if err := c.err; err != nil {
		c.mu.Unlock()
		r.finish(nil, err)
		return r
	}
	c.lastID++
	data := m.encode(c.lastID)
	c.inFlight[c.lastID] = r
	if !r.blocking {
		r.timeout = time.AfterFunc(driver.RequestTimeout, func() { c.close(errTimeout) })
	}
	c.mu.Unlock()

	_ = c.net.SetWriteDeadline(time.Now().Add(driver.RequestTimeout))
	if _, err := c.net.Write(data); err != nil {
		c.close(err)
	}
	return r
}

// readLoop delivers responses until the connection is closed.
func (c *conn) readLoop() {
	for {
		m, err := readMessage(c.in)
		if err != nil {
			c.close(err)
			return
		}
		if m[0].flags&flagUnfragmented != flagUnfragmented {
			continue
		}
		if err = m.err(); errors.Is(err, driver.ErrUnavailable) {
			c.close(err)
			return
		}
		c.mu.Lock()
		r := c.inFlight[m.id()]
		delete(c.inFlight, m.id())
		c.mu.Unlock()
		if r != nil {
			r.finish(m, err)
		}
	}
}

// close closes the connection and fails all calls in flight. The member may still execute them.
func (c *conn) close(cause error) {
	err := unavailable(cause)
	c.mu.Lock()
	calls := c.inFlight
	c.err, c.inFlight = err, nil
	c.mu.Unlock()
	for _, r := range calls {
		r.finish(nil, err)
	}
	_ = c.net.Close()
}

func (c *conn) closed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err != nil
}

var errAuthentication = errors.New("hazelcast: authentication failed")

// authenticate performs the handshake and records the cluster's ID. It must be called before readLoop.
func (c *conn) authenticate(clientID uuid, clusterName, user, password string) error {
	const serializationVersion = 1
	m := newRequest(opAuthenticate, append(clientID[:], serializationVersion),
		text(clusterName), nullableText(user), nullableText(password),
		text("GOH"), text("5.4.0"), text("holdfast"), // client type, version and name
		frame{flagBegin, nil}, frame{flagEnd, nil}) // no labels
	if _, err := c.net.Write(append([]byte("CP2"), m.encode(0)...)); err != nil {
		return err
	}
	m, err := readMessage(c.in)
	if err != nil {
		return err
	}
	// The cluster ID follows the status, member ID, serialization version and partition count.
	const clusterIDOffset = 1 + len(uuid{}) + 1 + 4
	const badCredentials = 1
	switch fields := m[0].data[responseHeaderLen:]; {
	case m.err() != nil:
		return m.err()
	case len(fields) < clusterIDOffset+len(uuid{}):
		return errors.New("not a Hazelcast member")
	case fields[0] == badCredentials:
		return fmt.Errorf("%w: check the cluster name (%q), user and password", errAuthentication, clusterName)
	case fields[0] != 0:
		return fmt.Errorf("the member rejected the client with status %d", fields[0])
	default:
		c.clusterID = string(fields[clusterIDOffset:][:len(uuid{})])
		return nil
	}
}
