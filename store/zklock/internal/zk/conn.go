package zk

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
)

// conn is a connection to one server, which replies to requests in order.
type conn struct {
	net  net.Conn
	in   *bufio.Reader
	ctx  context.Context // canceled, with the reason as its cause, when the connection fails
	fail context.CancelCauseFunc

	// These are set by the handshake.
	sessionID       int64
	sessionPassword string
	user, password  string
	dialedAt        driver.Instant

	mu       sync.Mutex
	out      []byte        // encoded requests that have not been written yet
	flush    chan struct{} // signals writeLoop that out has data
	xid      int32
	inFlight []request // in the order sent
	watches  watchTable
}

// request is an operation that awaits its reply.
type request struct {
	*call
	index int // in call.replies
	code  int32
	xid   int32
	sent  driver.Instant
}

// call is a group of pipelined requests.
type call struct {
	replies []Reply
	done    chan struct{} // closed when all replies have arrived
}

// Reserved request IDs, used by messages outside the ordered stream of replies.
const (
	xidWatch = -1
	xidAuth  = -4
)

// maxFrame bounds the size of a reply. For comparison, a list of 100,000 locks takes up to 5 MB.
const maxFrame = 1 << 28

// newConn wraps n and closes it when ctx is done.
func newConn(ctx context.Context, n net.Conn) *conn {
	c := &conn{net: n, in: bufio.NewReader(n), flush: make(chan struct{}, 1)}
	c.watches.nodes = map[string]*watchedNode{}
	c.ctx, c.fail = context.WithCancelCause(ctx)
	context.AfterFunc(c.ctx, func() { _ = n.Close() })
	return c
}

// Close closes the connection.
func (c *conn) Close() error {
	c.fail(net.ErrClosed)
	return nil
}

func appendFrame(b []byte, xid int32, op Op) []byte {
	b = appendInt(appendInt(appendInt(b, int32(8+len(op.body))), xid), op.code)
	return append(b, op.body...)
}

// send queues requests. The caller must hold c.mu.
func (c *conn) send(ops []Op) *call {
	r := &call{replies: make([]Reply, len(ops)), done: make(chan struct{})}
	now := driver.Now()
	for i, op := range ops {
		c.xid = c.xid%math.MaxInt32 + 1
		c.out = appendFrame(c.out, c.xid, op)
		c.inFlight = append(c.inFlight, request{call: r, index: i, code: op.code, xid: c.xid, sent: now})
	}
	select {
	case c.flush <- struct{}{}:
	default:
	}
	return r
}

// wait blocks until r has its replies, the connection fails, or ctx is done.
func (c *conn) wait(ctx context.Context, r *call) error {
	select {
	case <-r.done:
		return nil
	case <-ctx.Done():
		return unavailable(ctx.Err())
	case <-c.ctx.Done():
		return unavailable(fmt.Errorf("%w: %w", ErrDisconnected, context.Cause(c.ctx)))
	}
}

func unavailable(err error) error { return netcall.Classify(fmt.Errorf("zookeeper: %w", err)) }

// maxBacklog is the number of unanswered requests above which [Session.Ready] blocks.
const maxBacklog = 500

// backlog returns the call that must finish to bring the unanswered requests down to maxBacklog, or nil.
func (c *conn) backlog() *call {
	c.mu.Lock()
	defer c.mu.Unlock()
	excess := len(c.inFlight) - maxBacklog
	if excess <= 0 {
		return nil
	}
	return c.inFlight[excess-1].call
}

// writeLoop writes queued requests and periodic heartbeats. A heartbeat is a sync rather than a ping, so that it goes
// unanswered when the server is cut off from its leader.
func (c *conn) writeLoop(heartbeatInterval time.Duration) {
	ticker := time.NewTicker(heartbeatInterval)
	defer ticker.Stop()
	var spare []byte
	for {
		select {
		case <-c.flush:
		case <-ticker.C:
			c.mu.Lock()
			c.send([]Op{heartbeat()})
			c.mu.Unlock()
		case <-c.ctx.Done():
			return
		}
		c.mu.Lock()
		data := c.out
		c.out = spare[:0]
		c.mu.Unlock()
		if len(data) > 0 {
			if _, err := c.net.Write(data); err != nil {
				c.fail(err)
			}
		}
		spare = data
	}
}

// readFrame reads one message.
func (c *conn) readFrame() ([]byte, error) {
	header := make([]byte, 4)
	if _, err := io.ReadFull(c.in, header); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(header)
	if size > maxFrame {
		return nil, fmt.Errorf("reply of %d bytes is too large", size)
	}
	frame := make([]byte, size)
	_, err := io.ReadFull(c.in, frame)
	return frame, err
}

// dispatch handles one message. For a reply, it returns when the request was sent and the server's zxid.
func (c *conn) dispatch(frame []byte) (sent driver.Instant, zxid int64, err error) {
	d := decoder{b: frame}
	xid := d.int()
	zxid = d.long()
	code := ErrorCode(d.int())
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case d.err != nil:
		return 0, 0, d.err
	case xid == xidWatch:
		event := d.int()
		d.int() // the session's state
		c.watches.handleEvent(event, d.text(), zxid)
		return 0, 0, d.err
	case xid == xidAuth && code != 0:
		return 0, 0, code
	case xid == xidAuth:
		return 0, 0, nil
	case len(c.inFlight) == 0 || c.inFlight[0].xid != xid:
		return 0, 0, errors.New("reply out of order")
	}
	r := c.inFlight[0]
	c.inFlight = c.inFlight[1:]
	if r.code == opSetWatches {
		if code != 0 {
			return 0, 0, code // other callers already rely on these watches
		}
		c.watches.settled = true
	}
	reply := Reply{Zxid: zxid, body: d.b}
	if code != 0 {
		reply.Err = code
	}
	r.replies[r.index] = reply
	if r.index == len(r.replies)-1 {
		close(r.done)
	}
	return r.sent, zxid, nil
}
