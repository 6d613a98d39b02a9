package zk

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// conn is a connection to one server, which answers requests in their order.
type conn struct {
	net  net.Conn
	in   *bufio.Reader
	ctx  context.Context // ends with the connection; its cause says why
	fail context.CancelCauseFunc

	mu      sync.Mutex
	out     []byte        // to be written
	more    chan struct{} // has an element if there is something in out
	xid     int32
	waiting []request // for their answers, in order
	watches map[string]*watched
}

// request is one that is not answered yet.
type request struct {
	*call
	i, xid int32
	sent   driver.Instant
	path   string // that it watches
}

// call is requests that were made together.
type call struct {
	replies []Reply
	done    chan struct{} // closed when all are answered
}

// watched is a node whose end or change the server will tell.
type watched struct {
	ctx context.Context // ends then, or with the connection
	end context.CancelFunc
}

// These answer no request.
const (
	xidWatch = -1
	xidAuth  = -4
)

// maxFrame is more than any answer should have: 100,000 names of children are 6 MB.
const maxFrame = 1 << 28

// newConn makes a connection that ends with ctx.
func newConn(ctx context.Context, n net.Conn) *conn {
	c := &conn{net: n, in: bufio.NewReader(n), more: make(chan struct{}, 1), watches: map[string]*watched{}}
	c.ctx, c.fail = context.WithCancelCause(ctx)
	context.AfterFunc(c.ctx, func() { _ = n.Close() })
	return c
}

func appendFrame(b []byte, xid int32, op Op) []byte {
	b = appendInt(appendInt(appendInt(b, int32(8+len(op.body))), xid), op.code)
	return append(b, op.body...)
}

// send queues requests. The caller has the mutex.
func (c *conn) send(ops []Op) *call {
	r := &call{replies: make([]Reply, len(ops)), done: make(chan struct{})}
	now := driver.Now()
	for i, op := range ops {
		c.xid = c.xid&(1<<31-1) + 1
		c.out = appendFrame(c.out, c.xid, op)
		c.waiting = append(c.waiting, request{r, int32(i), c.xid, now, op.path})
	}
	select {
	case c.more <- struct{}{}:
	default:
	}
	return r
}

// do sends requests together and waits for the answers.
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

// await returns when one of the nodes is gone or changed, or when the connection or ctx ends.
func (c *conn) await(ctx context.Context, paths []string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stops := []func() bool{context.AfterFunc(c.ctx, cancel)}
	c.mu.Lock()
	var ops []Op
	for _, path := range paths {
		w := c.watches[path]
		if w == nil {
			w = &watched{}
			w.ctx, w.end = context.WithCancel(context.Background())
			c.watches[path] = w
			ops = append(ops, watch(path))
		}
		stops = append(stops, context.AfterFunc(w.ctx, cancel))
	}
	if ops != nil {
		c.send(ops)
	}
	c.mu.Unlock()
	<-ctx.Done()
	for _, stop := range stops {
		stop()
	}
}

// write writes what is queued, and a sync now and then, so that the servers keep the session.
func (c *conn) write(beat time.Duration) {
	ticker := time.NewTicker(beat)
	defer ticker.Stop()
	var spare []byte
	for {
		select {
		case <-c.more:
		case <-ticker.C:
			c.mu.Lock()
			c.send([]Op{Sync("/")})
			c.mu.Unlock()
		case <-c.ctx.Done():
			return
		}
		c.mu.Lock()
		part := c.out
		c.out = spare[:0]
		c.mu.Unlock()
		if len(part) > 0 {
			if _, err := c.net.Write(part); err != nil {
				c.fail(err)
			}
		}
		spare = part
	}
}

// readFrame reads one message.
func (c *conn) readFrame() ([]byte, error) {
	head := make([]byte, 4)
	if _, err := io.ReadFull(c.in, head); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(head)
	if size > maxFrame {
		return nil, fmt.Errorf("an answer of %d bytes", size)
	}
	frame := make([]byte, size)
	_, err := io.ReadFull(c.in, frame)
	return frame, err
}

// take handles a message. It gives when the request that it answers was sent, and its transaction.
func (c *conn) take(frame []byte) (sent driver.Instant, zxid int64, err error) {
	d := decoder{b: frame}
	xid, zxid, code := d.int(), d.long(), ErrorCode(d.int())
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case d.err != nil:
		return 0, 0, d.err
	case xid == xidWatch:
		d.take(4 + 4) // all that happens to a node is the same to us
		c.told(d.text())
		return 0, 0, d.err
	case xid == xidAuth && code != 0:
		return 0, 0, code
	case xid == xidAuth:
		return 0, 0, nil
	case len(c.waiting) == 0 || c.waiting[0].xid != xid:
		return 0, 0, errors.New("an answer out of order")
	}
	r := c.waiting[0]
	c.waiting = c.waiting[1:]
	r.replies[r.i].Zxid, r.replies[r.i].body = zxid, d.b
	if code != 0 {
		r.replies[r.i].Err = code
		c.told(r.path) // there is nothing to watch
	}
	if int(r.i) == len(r.replies)-1 {
		close(r.done)
	}
	return r.sent, zxid, nil
}

// told ends a watch.
func (c *conn) told(path string) {
	if w := c.watches[path]; w != nil {
		w.end()
		delete(c.watches, path)
	}
}
