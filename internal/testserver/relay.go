package testserver

import (
	"bytes"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Network is what a [Relay] runs on. Tests under testing/synctest need one that is in memory.
type Network struct {
	Listen func() (net.Listener, error) // on a new address
	Dial   func(addr string) (net.Conn, error)
	Sleep  func(time.Duration)
}

// Loopback returns the network of TCP connections on 127.0.0.1.
func Loopback() Network {
	return Network{
		Listen: func() (net.Listener, error) { return net.Listen("tcp", Addr(0)) },
		Dial:   func(addr string) (net.Conn, error) { return net.DialTimeout("tcp", addr, 10*time.Second) },
		Sleep:  Sleep,
	}
}

// Relay is a TCP proxy on a loopback port. Tests use it to add latency, break connections, count traffic, and stand
// in for a DNS name or virtual IP address that moves during a failover. Its methods are safe for concurrent use.
type Relay struct {
	network  Network
	listener net.Listener
	closed   chan struct{}
	wg       sync.WaitGroup

	requests, responses valve
	bytes, connections  atomic.Int64

	mu       sync.Mutex
	target   string
	latency  time.Duration
	tap      func() io.Writer
	refusing bool
	ignoring bool
	conns    map[*relayConn]struct{} // nil after Close
	most     int                     // the largest size that conns has had
}

// A relayConn is a connection from a client.
type relayConn struct {
	net.Conn
	ignored    bool        // it never had a connection to the server
	blackholed atomic.Bool // nothing passes in either direction
	stale      atomic.Bool // the client's next request resets it
}

// reset closes c so that the client gets an error rather than the end of the stream.
func (c *relayConn) reset() {
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	_ = c.Close()
}

// NewRelay starts a relay to the target address on the [Loopback] network.
func NewRelay(target string) (*Relay, error) { return Loopback().NewRelay(target) }

// NewRelay starts a relay to the target address.
func (n Network) NewRelay(target string) (*Relay, error) {
	listener, err := n.Listen()
	if err != nil {
		return nil, err
	}
	r := &Relay{
		network: n, listener: listener, closed: make(chan struct{}), target: target, conns: map[*relayConn]struct{}{},
	}
	r.wg.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			r.connections.Add(1)
			r.wg.Go(func() { r.serve(&relayConn{Conn: conn}) })
		}
	})
	return r, nil
}

// Addr returns the address that clients connect to.
func (r *Relay) Addr() string { return r.listener.Addr().String() }

// Bytes returns the number of bytes delivered so far, in both directions together.
func (r *Relay) Bytes() int64 { return r.bytes.Load() }

// Connections returns the number of connections that clients have opened so far.
func (r *Relay) Connections() int64 { return r.connections.Load() }

// OpenConnections returns the number of clients that are connected now.
func (r *Relay) OpenConnections() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.conns)
}

// MostConnections returns the largest number of clients that have been connected at once.
func (r *Relay) MostConnections() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.most
}

// SetTarget redirects new connections. Existing connections stay with their server.
func (r *Relay) SetTarget(addr string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.target = addr
}

// SetLatency delays data by d in each direction.
func (r *Relay) SetLatency(d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.latency = d
}

// SetTap makes the relay call tap for each new connection, and copy what the client sends to the returned writer.
func (r *Relay) SetTap(tap func() io.Writer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tap = tap
}

// PauseRequests holds back data from clients until resume is called.
func (r *Relay) PauseRequests() (resume func()) { return r.requests.shut() }

// PauseResponses is like PauseRequests for data from the server.
func (r *Relay) PauseResponses() (resume func()) { return r.responses.shut() }

// Disconnect closes all current connections.
func (r *Relay) Disconnect() {
	r.forEachConn(func(c *relayConn) { _ = c.Close() })
}

// Blackhole silently discards all further data on the current connections, as a firewall does that has forgotten
// them. Neither side learns when the other closes one. New connections work.
func (r *Relay) Blackhole() {
	r.forEachConn(func(c *relayConn) { c.blackholed.Store(true) })
}

// ResetOnUse makes each current connection look healthy until the client next sends on it, and then resets it. A
// process finds its connections in this state after it was suspended for a long time. New connections work.
func (r *Relay) ResetOnUse() {
	r.forEachConn(func(c *relayConn) { c.stale.Store(true) })
}

// Refuse simulates a server that is down. It closes the current connections, and resets new ones until resume is
// called.
func (r *Relay) Refuse() (resume func()) {
	r.set(&r.refusing, true)
	r.Disconnect()
	return func() { r.set(&r.refusing, false) }
}

// Freeze simulates a server that does not respond. Requests on the current connections are held back and delivered
// when resume is called. New connections get no response, and resume resets them.
func (r *Relay) Freeze() (resume func()) {
	r.set(&r.ignoring, true)
	resumeRequests := r.PauseRequests()
	return func() {
		r.set(&r.ignoring, false)
		resumeRequests()
		r.forEachConn(func(c *relayConn) {
			if c.ignored {
				c.reset()
			}
		})
	}
}

// Close stops the relay and closes its connections.
func (r *Relay) Close() {
	_ = r.listener.Close()
	r.mu.Lock()
	if r.conns != nil {
		close(r.closed)
	}
	for c := range r.conns {
		_ = c.Close()
	}
	r.conns = nil
	r.mu.Unlock()
	r.wg.Wait()
}

func (r *Relay) set(flag *bool, value bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	*flag = value
}

func (r *Relay) forEachConn(f func(*relayConn)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.conns {
		f(c)
	}
}

// admit registers a new connection, and reports false if it must be refused.
func (r *Relay) admit(c *relayConn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.conns == nil || r.refusing {
		return false
	}
	c.ignored = r.ignoring
	r.conns[c] = struct{}{}
	r.most = max(r.most, len(r.conns))
	return true
}

func (r *Relay) serve(client *relayConn) {
	if !r.admit(client) {
		client.reset()
		return
	}
	defer func() {
		_ = client.Close()
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.conns, client)
	}()
	if client.ignored {
		_, _ = io.Copy(io.Discard, client)
		return
	}

	r.mu.Lock()
	target := r.target
	tap := r.tap
	r.mu.Unlock()
	server, err := r.network.Dial(target)
	if err != nil {
		return
	}
	var requests io.Reader = requestReader{client}
	if tap != nil {
		requests = io.TeeReader(requests, tap())
	}
	r.wg.Go(func() {
		r.forward(client, server, requests, &r.requests)
		if client.blackholed.Load() {
			<-r.closed // the server must not learn that the client has left
		}
		_ = server.Close()
	})
	r.forward(client, client, server, &r.responses)
	if client.blackholed.Load() {
		<-r.closed // likewise, the client must not learn that the server has left
	}
}

// requestReader reads from a client, and resets its connection if that is stale.
type requestReader struct{ conn *relayConn }

func (r requestReader) Read(p []byte) (int, error) {
	n, err := r.conn.Read(p)
	if r.conn.stale.Load() {
		r.conn.reset()
		return 0, io.EOF
	}
	return n, err
}

// forward copies one direction of c from src to dst with the configured latency, until src ends.
func (r *Relay) forward(c *relayConn, dst io.Writer, src io.Reader, v *valve) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 256)
	r.wg.Go(func() {
		defer close(packets)
		buf := make([]byte, 32<<10)
		for {
			n, err := src.Read(buf)
			if err != nil {
				return
			}
			r.mu.Lock()
			due := time.Now().Add(r.latency)
			r.mu.Unlock()
			packets <- packet{bytes.Clone(buf[:n]), due}
		}
	})
	for p := range packets {
		r.network.Sleep(time.Until(p.due))
		v.wait(r.closed)
		if c.blackholed.Load() {
			continue
		}
		r.bytes.Add(int64(len(p.data)))
		_, _ = dst.Write(p.data) // on failure, the opposite direction closes src
	}
}

// A valve holds back one direction of all connections. The zero value is open.
type valve struct {
	mu     sync.Mutex
	pauses int
	opened chan struct{} // closed when pauses returns to zero
}

// shut holds back data until open is called.
func (v *valve) shut() (open func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.pauses == 0 {
		v.opened = make(chan struct{})
	}
	v.pauses++
	return sync.OnceFunc(func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.pauses--
		if v.pauses == 0 {
			close(v.opened)
		}
	})
}

// wait blocks until the valve is open or abort is closed.
func (v *valve) wait(abort <-chan struct{}) {
	v.mu.Lock()
	opened := v.opened
	v.mu.Unlock()
	if opened == nil {
		return
	}
	select {
	case <-opened:
	case <-abort:
	}
}
