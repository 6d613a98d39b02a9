package testserver

import (
	"io"
	"net"
	"sync"
	"time"
)

// Relay is a TCP proxy on a loopback port. Tests use it to add latency, break connections, and stand in for a DNS
// name or virtual IP address that moves during a failover.
type Relay struct {
	listener net.Listener
	wg       sync.WaitGroup

	requests, responses sync.RWMutex // write-locked while that direction is paused

	mu      sync.Mutex
	target  string
	latency time.Duration
	tap     func() io.Writer
	clients map[net.Conn]struct{} // nil after Close
}

// NewRelay starts a relay to the target address.
func NewRelay(target string) (*Relay, error) {
	listener, err := net.Listen("tcp", Addr(0))
	if err != nil {
		return nil, err
	}
	r := &Relay{listener: listener, target: target, clients: map[net.Conn]struct{}{}}
	r.wg.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			r.wg.Go(func() { r.serve(client) })
		}
	})
	return r, nil
}

// Addr returns the address that clients connect to.
func (r *Relay) Addr() string { return r.listener.Addr().String() }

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

// PauseRequests holds back data from clients until resume is called, which must happen before Close.
func (r *Relay) PauseRequests() (resume func()) {
	r.requests.Lock()
	return r.requests.Unlock
}

// PauseResponses is like PauseRequests for data from the server.
func (r *Relay) PauseResponses() (resume func()) {
	r.responses.Lock()
	return r.responses.Unlock
}

// Disconnect closes all current connections.
func (r *Relay) Disconnect() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for client := range r.clients {
		_ = client.Close()
	}
}

// Close stops the relay and closes its connections.
func (r *Relay) Close() {
	_ = r.listener.Close()
	r.mu.Lock()
	for client := range r.clients {
		_ = client.Close()
	}
	r.clients = nil
	r.mu.Unlock()
	r.wg.Wait()
}

func (r *Relay) serve(client net.Conn) {
	defer func() {
		_ = client.Close()
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.clients, client)
	}()
	r.mu.Lock()
	if r.clients == nil {
		r.mu.Unlock()
		return
	}
	r.clients[client] = struct{}{}
	target, tap := r.target, r.tap
	r.mu.Unlock()

	server, err := net.DialTimeout("tcp", target, time.Second)
	if err != nil {
		return
	}
	var requests io.Reader = client
	if tap != nil {
		requests = io.TeeReader(client, tap())
	}
	r.wg.Go(func() { r.forward(server, requests, &r.requests) })
	r.forward(client, server, &r.responses)
}

// forward copies src to dst with the configured latency, and then closes dst.
func (r *Relay) forward(dst io.WriteCloser, src io.Reader, gate *sync.RWMutex) {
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
			packets <- packet{append([]byte(nil), buf[:n]...), due}
		}
	})
	for p := range packets {
		Sleep(time.Until(p.due))
		gate.RLock()
		_, _ = dst.Write(p.data) // on failure, the opposite direction closes src
		gate.RUnlock()
	}
	_ = dst.Close()
}
