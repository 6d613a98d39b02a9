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
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// conn is a connection to one server, which replies to requests in order.
type conn struct {
	net  net.Conn
	in   *bufio.Reader
	ctx  context.Context // canceled, with the reason as its cause, when the connection fails
	fail context.CancelCauseFunc

	mu       sync.Mutex
	out      []byte        // encoded requests that have not been written yet
	flush    chan struct{} // signals writeLoop that out has data
	xid      int32
	inFlight []request             // in the order sent
	watchers map[string][]*watcher // by path
}

// request is an operation that awaits its reply.
type request struct {
	*call
	i, xid int32
	sent   driver.Instant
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

// maxFrame bounds the size of a reply. For comparison, a list of 100,000 children takes about 10 MB.
const maxFrame = 1 << 28

// newConn wraps n and closes it when ctx is done.
func newConn(ctx context.Context, n net.Conn) *conn {
	c := &conn{net: n, in: bufio.NewReader(n), flush: make(chan struct{}, 1), watchers: map[string][]*watcher{}}
	c.ctx, c.fail = context.WithCancelCause(ctx)
	context.AfterFunc(c.ctx, func() { _ = n.Close() })
	return c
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
		c.inFlight = append(c.inFlight, request{r, int32(i), c.xid, now})
	}
	select {
	case c.flush <- struct{}{}:
	default:
	}
	return r
}

// do pipelines requests and waits for their replies.
func (c *conn) do(ctx context.Context, ops []Op) ([]Reply, error) {
	c.mu.Lock()
	r := c.send(ops)
	c.mu.Unlock()
	select {
	case <-r.done:
		return r.replies, nil
	case <-ctx.Done():
		return nil, unavailable(ctx.Err())
	case <-c.ctx.Done():
		return nil, unavailable(context.Cause(c.ctx))
	}
}

func unavailable(err error) error { return fmt.Errorf("%w: zookeeper: %w", driver.ErrUnavailable, err) }

// subscribe passes the events for w's nodes to w. It does not register any watches with the server.
func (c *conn) subscribe(w *watcher) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, path := range w.paths {
		c.watchers[path] = append(c.watchers[path], w)
	}
}

func (c *conn) unsubscribe(w *watcher) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, path := range w.paths {
		c.watchers[path] = slices.DeleteFunc(c.watchers[path], func(other *watcher) bool { return other == w })
		if len(c.watchers[path]) == 0 {
			delete(c.watchers, path)
		}
	}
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
	xid, zxid, code := d.int(), d.long(), ErrorCode(d.int())
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case d.err != nil:
		return 0, 0, d.err
	case xid == xidWatch:
		event, _, path := d.int(), d.int(), d.text() // the second field is the session state
		for _, w := range c.watchers[path] {
			w.notify(event, path, zxid)
		}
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
	r.replies[r.i].Zxid, r.replies[r.i].body = zxid, d.b
	if code != 0 {
		r.replies[r.i].Err = code
	}
	if int(r.i) == len(r.replies)-1 {
		close(r.done)
	}
	return r.sent, zxid, nil
}
