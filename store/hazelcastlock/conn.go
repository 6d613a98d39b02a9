package hazelcastlock

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
)

func unavailable(err error) error { return netcall.Classify(fmt.Errorf("hazelcast: %w", err)) }

// maxUnansweredLocks bounds the lock requests that a connection has in flight, including those whose callers have given
// up. Each becomes an orphan if the connection fails.
const maxUnansweredLocks = 128

// conn is a connection to one member, which may respond to requests in any order. It is closed as soon as the member
// reports that it cannot serve a request, so that the next one goes to another member.
type conn struct {
	net       net.Conn
	in        *bufio.Reader
	clusterID string
	lockSlots chan struct{} // has a value for each unanswered lock request that does not block

	replaced chan struct{} // closed once new requests use another connection

	mu         sync.Mutex
	err        error // why the connection was closed
	lastID     uint64
	inFlight   map[uint64]*call // by correlation ID
	prompt     int              // how many of those should get a prompt response
	quietSince driver.Instant   // since when there have been such calls but no response
	roundTrip  time.Duration    // of the last prompt response, or of the handshake
	answered   bool             // a request other than the handshake has had a response
}

func newConn(n net.Conn) *conn {
	return &conn{
		net:       n,
		in:        bufio.NewReader(n),
		lockSlots: make(chan struct{}, maxUnansweredLocks),
		replaced:  make(chan struct{}),
		inFlight:  map[uint64]*call{},
	}
}

// A call is a request and its eventual result.
type call struct {
	blocking bool        // the member responds only when the lock is granted
	onResult func(*call) // if not nil, runs before done is closed

	sent     driver.Instant
	done     chan struct{} // closed once response and err are set
	response message
	err      error
}

func (r *call) finish(response message, err error) {
	r.response = response
	r.err = err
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
	r.sent = driver.Now()
	r.done = make(chan struct{})
	id, err := c.register(r)
	if err != nil {
		r.finish(nil, err)
		return r
	}
	// A write blocks only if the member has stopped reading, and cannot be abandoned halfway.
	_ = c.net.SetWriteDeadline(time.Now().Add(driver.RequestTimeout))
	if _, err := c.net.Write(m.encode(id)); err != nil {
		c.close(err)
	}
	return r
}

// register records a call as in flight and returns its correlation ID.
func (c *conn) register(r *call) (uint64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return 0, c.err
	}
	c.lastID++
	c.inFlight[c.lastID] = r
	if !r.blocking {
		if c.prompt == 0 {
			c.quietSince = r.sent
		}
		c.prompt++
	}
	return c.lastID, nil
}

// complete records a response and returns its call, or nil.
func (c *conn) complete(id uint64) *call {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.inFlight[id]
	if r == nil {
		return nil
	}
	delete(c.inFlight, id)
	c.answered = true
	c.quietSince = driver.Now()
	if !r.blocking {
		c.prompt--
		c.roundTrip = c.quietSince.Sub(r.sent)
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
		err = m.err()
		if driver.IsOutage(err) {
			c.close(err)
			return
		}
		if r := c.complete(m.id()); r != nil {
			r.finish(m, err)
		}
	}
}

// close closes the connection and fails all calls in flight. The member may still execute them.
func (c *conn) close(cause error) {
	err := unavailable(cause)
	c.mu.Lock()
	calls := c.inFlight
	c.inFlight = nil
	c.err = cmp.Or(c.err, err)
	c.mu.Unlock()
	for _, r := range calls {
		r.finish(nil, err)
	}
	_ = c.net.Close()
}

// Close closes the connection.
func (c *conn) Close() error {
	c.close(net.ErrClosed)
	return nil
}

// usable reports whether the connection is open and has not left its requests without any response for about as long
// as patience. A connection that is known to be slow gets two round trips.
func (c *conn) usable(patience time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return false
	}
	// The caller's timer for the same duration started shortly before its request was sent.
	limit := max(patience-patience/10, 2*c.roundTrip)
	return c.prompt == 0 || driver.Now().Sub(c.quietSince) < limit
}

func (c *conn) hasAnswered() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.answered
}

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
	const (
		badCredentials = 1
		notAllowed     = 3
	)
	fields := m[0].data[responseHeaderLen:]
	switch {
	case driver.IsTemporary(m.err()):
		return m.err()
	case m.err() != nil: // the member may be serving other clients
		return fmt.Errorf("%w: %w", driver.ErrRefused, m.err())
	case len(fields) < clusterIDOffset+len(uuid{}):
		return errors.New("not a Hazelcast member")
	case fields[0] == badCredentials:
		return fmt.Errorf("%w: authentication failed: check the cluster name (%q), user and password",
			driver.ErrDenied, clusterName)
	case fields[0] == notAllowed:
		return fmt.Errorf("%w: the cluster's client filter rejects this client", driver.ErrDenied)
	case fields[0] != 0:
		return fmt.Errorf("%w: the member rejected the client with status %d", driver.ErrRefused, fields[0])
	default:
		c.clusterID = string(fields[clusterIDOffset:][:len(uuid{})])
		return nil
	}
}
