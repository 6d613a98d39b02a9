package drivertest

import (
	"context"
	"errors"
	"iter"
	"net"
	"net/rpc"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/gate"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// remote serves an in-memory store over a network, so that the whole suite can run without a real server.
type remote struct {
	store   *pausableStore
	network testserver.Network
	gate    sync.RWMutex // locked while the server is paused
	addr    string
	work    atomic.Int64 // requests served, plus entries scanned

	// Passwords are counters, so that a rotation is an increment.
	password     atomic.Int64 // the one that the server accepts
	passwordFile atomic.Int64 // the one that clients send

	mu      sync.Mutex
	conns   []net.Conn
	cancels sync.Map // cancel functions of pending acquires, by ID
}

// Call and Reply are the RPC messages.
type (
	Call struct {
		Op             string // hello, login, acquire, cancel, renew, release, list or scan
		ID             string // identifies an acquire for cancellation
		Holds          []*driver.Hold
		Password       int64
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

func serve(t *testing.T, network testserver.Network) *remote {
	t.Helper()
	listener, err := network.Listen()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	r := &remote{store: &pausableStore{Store: memlock.New()}, network: network, addr: listener.Addr().String()}
	server := rpc.NewServer()
	if err := server.RegisterName("Store", r); err != nil {
		t.Fatal(err)
	}
	go testserver.Serve(listener, func(conn net.Conn) {
		r.mu.Lock()
		r.conns = append(r.conns, conn)
		r.mu.Unlock()
		server.ServeConn(conn)
	})
	return r
}

// server describes r for clients that have the named fault, if any.
func (r *remote) server(ttl time.Duration, fault string) Server {
	return Server{URL: r.addr + "#" + fault, TTL: ttl, Pause: r.pause, Restart: r.restart}
}

// simulatedServer is like server for a remote in a testing/synctest bubble.
func (r *remote) simulatedServer(fault string) Server {
	url := r.addr + "#" + fault
	return Server{
		URL: url, OneProcess: true, Reroute: ReplaceAddrs(url, r.addr), Crowds: true, Work: r.work.Load,
		PauseGrants: func() (string, func()) { return url, r.store.pauseGrants() },
		NewLogin: func() Login {
			return Login{
				URL: "user@" + url,
				Rotate: func() {
					r.password.Add(1)
					r.disconnect()
				},
				Update: func() { r.passwordFile.Add(1) },
			}
		},
	}
}

func (r *remote) pause() (resume func()) {
	r.gate.Lock()
	return r.gate.Unlock
}

// restart closes all connections and keeps the data.
func (r *remote) restart() {
	defer r.pause()()
	r.disconnect()
}

func (r *remote) disconnect() {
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
	r.work.Add(1)
	switch call.Op {
	case "login":
		if call.Password != r.password.Load() {
			errs = []error{driver.ErrDenied}
		}
	case "scan":
		r.work.Add(int64(len(inspect(ctx, r.store, call.Prefix).Waiters)))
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

// remoteClient is the driver for a remote. It sends all requests on one connection.
type remoteClient struct {
	transportFaults
	remote     *remote
	addr       string
	needsLogin bool
	ttl        time.Duration
	gate       *gate.Gate

	mu      sync.Mutex
	current *connection   // nil if the next request must dial
	all     []*connection // for Close
}

// transportFaults are the bugs that cannot be injected by wrapping a remoteClient.
type transportFaults struct {
	hangs                 bool          // requests never time out
	pool                  chan struct{} // every call, even a wait, needs one of these slots
	limitsHandshake       bool          // a handshake gets only the request timeout
	keepsSilentConnection bool
	blamesConnection      bool // an interrupted request closes the connection
	opensDespiteDenial    bool
}

type connection struct {
	*rpc.Client
	ready chan struct{} // closed when the handshake has ended
	err   error         // of the handshake
}

// openRemote opens a remote that runs on the loopback network, possibly in another process.
func openRemote(url string, ttl time.Duration) (driver.Store, error) {
	return (&remote{network: testserver.Loopback()}).open(url, ttl)
}

// open opens a URL of the form [user@]ADDRESS#[FAULT].
func (r *remote) open(url string, ttl time.Duration) (driver.Store, error) {
	url, needsLogin := strings.CutPrefix(url, "user@")
	addr, fault, _ := strings.Cut(url, "#")
	c := &remoteClient{remote: r, addr: addr, needsLogin: needsLogin, ttl: ttl}
	c.gate = gate.New(64, c.onSilence)
	store := faults[fault].in(c)
	if _, err := c.do(context.Background(), &Call{Op: "hello"}); err != nil && !c.opensDespiteDenial {
		return nil, errors.Join(netcall.OpenError(err), c.Close())
	}
	return store, nil
}

// onSilence makes later requests use a new connection, unless the current one is still in its handshake.
func (c *remoteClient) onSilence() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil || c.keepsSilentConnection {
		return
	}
	select {
	case <-c.current.ready:
		c.current = nil
	default:
	}
}

func (c *remoteClient) discard(conn *connection) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == conn {
		c.current = nil
	}
	_ = conn.Close()
}

// connect returns the current connection, whose handshake may still be running.
func (c *remoteClient) connect() (*connection, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current != nil {
		return c.current, nil
	}
	socket, err := c.remote.network.Dial(c.addr)
	if err != nil {
		return nil, netcall.Classify(err)
	}
	conn := &connection{Client: rpc.NewClient(socket), ready: make(chan struct{})}
	c.current = conn
	c.all = append(c.all, conn)
	go func() {
		defer close(conn.ready)
		conn.err = c.handshake(conn)
		if conn.err != nil {
			c.discard(conn)
		}
	}()
	return conn, nil
}

// handshake takes two round trips, like that of a real protocol.
func (c *remoteClient) handshake(conn *connection) error {
	timeout := netcall.ConnectTimeout
	if c.limitsHandshake {
		timeout = driver.RequestTimeout
	}
	ctx, cancel := netcall.WithTimeout(context.Background(), timeout)
	defer cancel()
	second := &Call{Op: "hello"}
	if c.needsLogin {
		second = &Call{Op: "login", Password: c.remote.passwordFile.Load()}
	}
	for _, call := range []*Call{{Op: "hello"}, second} {
		reply, err := c.exchange(ctx, conn, call)
		if err != nil {
			return err
		}
		if len(reply.Errs) > 0 {
			return decodeError(reply.Errs[0])
		}
	}
	return nil
}

// do admits a call and sends it.
func (c *remoteClient) do(ctx context.Context, call *Call) (*Reply, error) {
	if c.pool != nil {
		select {
		case c.pool <- struct{}{}:
			defer func() { <-c.pool }()
		case <-ctx.Done():
			return nil, driver.ErrUnavailable
		}
	}
	var reply *Reply
	request := func(ctx context.Context) (err error) {
		reply, err = c.send(ctx, call)
		return err
	}
	var err error
	switch {
	case c.hangs:
		err = request(ctx)
	case call.Op == "renew":
		err = c.gate.Renew(ctx, call.Holds[0].TTL, request)
	case call.Op == "release":
		err = c.gate.Release(ctx, request)
	case call.Op == "acquire" && call.Holds[0].Wait:
		// A wait that is blocked in the server must not occupy a slot.
		ctx, cancel := netcall.WithTimeout(ctx, c.ttl)
		defer cancel()
		err = request(ctx)
	default:
		err = c.gate.Do(ctx, request)
	}
	return reply, err
}

func (c *remoteClient) send(ctx context.Context, call *Call) (*Reply, error) {
	if err := ctx.Err(); err != nil {
		return nil, netcall.Classify(err)
	}
	conn, err := c.connect()
	if err != nil {
		return nil, err
	}
	select {
	case <-conn.ready:
	case <-ctx.Done():
		return nil, netcall.Classify(ctx.Err())
	}
	if conn.err != nil {
		return nil, conn.err
	}
	return c.exchange(ctx, conn, call)
}

func (c *remoteClient) exchange(ctx context.Context, conn *connection, call *Call) (*Reply, error) {
	reply := &Reply{}
	select {
	case done := <-conn.Go("Store.Do", call, reply, make(chan *rpc.Call, 1)).Done:
		if done.Error != nil {
			c.discard(conn)
			return nil, netcall.Classify(done.Error)
		}
		return reply, nil
	case <-ctx.Done():
		if call.Op == "acquire" {
			conn.Go("Store.Do", &Call{Op: "cancel", ID: call.ID}, &Reply{}, make(chan *rpc.Call, 1))
		}
		if c.blamesConnection {
			c.discard(conn)
		}
		return nil, netcall.Classify(ctx.Err())
	}
}

// decodeError reconstructs an error from its message.
func decodeError(text string) error {
	if by, ok := strings.CutPrefix(text, "held by "); ok && text != driver.ErrHeld.Error() {
		return driver.HeldError(by)
	}
	for _, err := range []error{
		driver.ErrHeld, driver.ErrLost, driver.ErrUnavailable, driver.ErrDenied, driver.ErrInvalid, errPaused,
	} {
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
	for _, conn := range c.all {
		_ = conn.Close()
	}
	return nil
}
