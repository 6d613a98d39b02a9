package drivertest

import (
	"bytes"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// memoryNetwork returns a network for use in a testing/synctest bubble. Its writes never block, unlike those of
// net.Pipe: a blocked writer that holds a mutex would stop the bubble's clock.
func memoryNetwork() testserver.Network {
	var mu sync.Mutex
	listeners := map[string]*memoryListener{}
	return testserver.Network{
		Listen: func() (net.Listener, error) {
			mu.Lock()
			defer mu.Unlock()
			l := &memoryListener{
				addr:     &net.UnixAddr{Name: "memory:" + strconv.Itoa(len(listeners))},
				incoming: make(chan net.Conn),
				closed:   make(chan struct{}),
			}
			listeners[l.addr.String()] = l
			return l, nil
		},
		Dial: func(addr string) (net.Conn, error) {
			mu.Lock()
			l := listeners[addr]
			mu.Unlock()
			requests := newPipe()
			responses := newPipe()
			select {
			case l.incoming <- &memoryConn{in: requests, out: responses}:
				return &memoryConn{in: responses, out: requests}, nil
			case <-l.closed:
				return nil, net.ErrClosed
			}
		},
		Sleep: func(d time.Duration) { <-time.After(d) },
	}
}

type memoryListener struct {
	addr     net.Addr
	incoming chan net.Conn
	closed   chan struct{}
}

func (l *memoryListener) Addr() net.Addr { return l.addr }

func (l *memoryListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.incoming:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *memoryListener) Close() error {
	close(l.closed)
	return nil
}

// memoryConn has only the methods of net.Conn that the relay and package rpc use.
type memoryConn struct {
	net.Conn
	in, out *pipe
}

func (c *memoryConn) Read(p []byte) (int, error) { return c.in.read(p) }

func (c *memoryConn) Write(p []byte) (int, error) { return c.out.write(p) }

func (c *memoryConn) Close() error {
	c.in.close()
	c.out.close()
	return nil
}

// A pipe is one direction of a memoryConn.
type pipe struct {
	mu      sync.Mutex
	changed *sync.Cond
	data    bytes.Buffer
	closed  bool
}

func newPipe() *pipe {
	p := &pipe{}
	p.changed = sync.NewCond(&p.mu)
	return p
}

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.data.Len() == 0 && !p.closed {
		p.changed.Wait()
	}
	return p.data.Read(b)
}

func (p *pipe) write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return 0, io.ErrClosedPipe
	}
	p.changed.Broadcast()
	return p.data.Write(b)
}

func (p *pipe) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.changed.Broadcast()
}
