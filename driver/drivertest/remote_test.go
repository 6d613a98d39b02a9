package drivertest

import (
	"context"
	"errors"
	"iter"
	"net"
	"net/rpc"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// remote serves an in-memory store over TCP, so that the whole suite can run without a real server.
type remote struct {
	store driver.Store
	gate  sync.RWMutex // locked while the server is paused
	addr  string

	mu      sync.Mutex
	conns   []net.Conn
	cancels sync.Map // cancel functions of pending acquires, by ID
}

// Call and Reply are the RPC messages.
type (
	Call struct {
		Op             string // acquire, cancel, renew, release or list
		ID             string // identifies an acquire for cancellation
		Holds          []*driver.Hold
		Prefix         string
		Exact          bool
		Timeout, Delay time.Duration
	}
	Reply struct {
		Hold    *driver.Hold
		Errs    []string
		Records []driver.LockInfo
	}
)

func serve(t *testing.T, s driver.Store) *remote {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	r := &remote{store: s, addr: listener.Addr().String()}
	server := rpc.NewServer()
	if err := server.RegisterName("Store", r); err != nil {
		t.Fatal(err)
	}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			r.mu.Lock()
			r.conns = append(r.conns, conn)
			r.mu.Unlock()
			go server.ServeConn(conn)
		}
	}()
	return r
}

func (r *remote) server(ttl time.Duration) Server {
	return Server{URL: r.addr, TTL: ttl, Pause: r.pause, Restart: r.restart}
}

func (r *remote) pause() (resume func()) {
	r.gate.Lock()
	return r.gate.Unlock
}

// restart closes all connections and keeps the data.
func (r *remote) restart() {
	defer r.pause()()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, conn := range r.conns {
		_ = conn.Close()
	}
	r.conns = nil
}

// Do handles a call.
func (r *remote) Do(call *Call, reply *Reply) error {
	r.gate.RLock()
	defer r.gate.RUnlock()
	ctx, errs := context.Background(), []error(nil)
	switch call.Op {
	case "acquire":
		ctx, cancel := context.WithTimeout(ctx, call.Timeout)
		defer cancel()
		r.cancels.Store(call.ID, cancel)
		defer r.cancels.Delete(call.ID)
		h, err := r.store.Acquire(ctx, &call.Holds[0].Request)
		reply.Hold, errs = h, []error{err}
	case "cancel":
		if cancel, ok := r.cancels.Load(call.ID); ok {
			cancel.(context.CancelFunc)()
		}
	case "renew":
		errs = r.store.Renew(ctx, call.Holds)
	case "release":
		errs = []error{r.store.Release(ctx, call.Holds[0], call.Delay)}
	case "list":
		for record, err := range r.store.List(ctx, call.Prefix, call.Exact) {
			reply.Records, errs = append(reply.Records, record), []error{err}
		}
	}
	for _, err := range errs {
		text := ""
		if err != nil {
			text = err.Error()
		}
		reply.Errs = append(reply.Errs, text)
	}
	return nil
}

// remoteClient is the driver for a remote.
type remoteClient struct {
	addr  string
	ttl   time.Duration
	hangs bool // a fault: requests never time out
	mu    sync.Mutex
	conn  *rpc.Client
}

// openRemote opens a remote by its address, optionally followed by "#" and the name of a fault.
func openRemote(url string, ttl time.Duration) (driver.Store, error) {
	addr, fault, _ := strings.Cut(url, "#")
	c := &remoteClient{addr: addr, ttl: ttl}
	if fault != "" {
		return faults[fault].in(c), nil
	}
	return c, nil
}

func (c *remoteClient) connection() (*rpc.Client, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var err error
	if c.conn == nil {
		c.conn, err = rpc.Dial("tcp", c.addr)
	}
	return c.conn, err
}

func (c *remoteClient) do(ctx context.Context, call *Call) (*Reply, error) {
	if !c.hangs {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.ttl)
		defer cancel()
	}
	conn, err := c.connection()
	if err != nil || ctx.Err() != nil {
		return nil, errors.Join(driver.ErrUnavailable, err, ctx.Err())
	}
	reply := &Reply{}
	select {
	case done := <-conn.Go("Store.Do", call, reply, nil).Done:
		if done.Error == nil {
			return reply, nil
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.conn == conn {
			c.conn = nil
			_ = conn.Close()
		}
		return nil, errors.Join(driver.ErrUnavailable, done.Error)
	case <-ctx.Done():
		if call.Op == "acquire" {
			conn.Go("Store.Do", &Call{Op: "cancel", ID: call.ID}, &Reply{}, make(chan *rpc.Call, 1))
		}
		return nil, driver.ErrUnavailable
	}
}

// decodeError reconstructs an error from its message.
func decodeError(text string) error {
	if by, ok := strings.CutPrefix(text, "held by "); ok && text != driver.ErrHeld.Error() {
		return driver.HeldError(by)
	}
	for _, err := range []error{driver.ErrHeld, driver.ErrLost, driver.ErrUnavailable, driver.ErrInvalid} {
		if strings.HasPrefix(text, err.Error()) {
			return err
		}
	}
	if text != "" {
		return errors.New(text)
	}
	return nil
}

func (c *remoteClient) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	var held error
	for {
		since := driver.Now()
		call := &Call{Op: "acquire", ID: random(16), Timeout: c.ttl / 4, Holds: []*driver.Hold{{Request: *r}}}
		reply, err := c.do(ctx, call)
		if err == nil {
			err = decodeError(reply.Errs[0])
		}
		switch {
		case err == nil:
			reply.Hold.ValidFrom = since
			return reply.Hold, nil
		case errors.Is(err, driver.ErrHeld) && r.Wait && ctx.Err() == nil:
			held = err
		case ctx.Err() != nil && held != nil:
			return nil, held
		default:
			return nil, err
		}
	}
}

func (c *remoteClient) Renew(ctx context.Context, holds []*driver.Hold) []error {
	errs := make([]error, len(holds))
	reply, err := c.do(ctx, &Call{Op: "renew", Holds: holds})
	for i := range errs {
		if errs[i] = err; err == nil {
			errs[i] = decodeError(reply.Errs[i])
		}
	}
	return errs
}

func (c *remoteClient) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	reply, err := c.do(ctx, &Call{Op: "release", Delay: delay, Holds: []*driver.Hold{h}})
	if err != nil {
		return err
	}
	return decodeError(reply.Errs[0])
}

func (c *remoteClient) Break(ctx context.Context, r *driver.BreakRequest) error {
	return c.Release(ctx, r.Hold(), 0)
}

func (c *remoteClient) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		reply, err := c.do(ctx, &Call{Op: "list", Prefix: prefix, Exact: exact})
		if err != nil {
			yield(driver.LockInfo{}, err)
			return
		}
		for _, r := range reply.Records {
			if !yield(r, nil) {
				return
			}
		}
	}
}

func (c *remoteClient) Info() driver.Info { return memlock.New().Info() }

func (c *remoteClient) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn != nil {
		return c.conn.Close()
	}
	return nil
}
