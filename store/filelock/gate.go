package filelock

import (
	"context"
	"sync"
	"sync/atomic"
)

// maxKernelWaits limits the threads blocked in the kernel. Further waiters poll.
const maxKernelWaits = 1000

// gate queues this process's waiters for one file, so that only one goroutine blocks in the kernel. That call cannot be
// canceled: it continues after all waiters have left and serves the next to arrive.
type gate struct {
	ready   chan *file
	waiting int // waiters that have not been served
}

var (
	gatesMu     sync.Mutex
	gates       = map[string]*gate{} // by path
	kernelWaits atomic.Int32
)

// waitForGate returns the lock's file once its gate is available, or the error held if ctx is done first.
func (s *store) waitForGate(ctx context.Context, name string, held error) (f *file, err error) {
	path := s.path(name)
	gatesMu.Lock()
	g := gates[path]
	if g == nil {
		g = &gate{ready: make(chan *file)}
		gates[path] = g
		go s.serveGate(g, path, name)
	}
	g.waiting++
	gatesMu.Unlock()
	select {
	case f = <-g.ready:
	case <-ctx.Done():
		gatesMu.Lock()
		defer gatesMu.Unlock()
		if g.waiting > 0 {
			g.waiting--
			return nil, held
		}
		f = <-g.ready // serveGate has already counted this waiter as served, and blocks until it takes the file
	}
	if f == nil { // serveGate could not open the file
		return s.open(name)
	}
	return f, nil
}

// serveGate locks the gate for each waiter in turn.
func (s *store) serveGate(g *gate, path, name string) {
	kernelWaits.Add(1)
	defer kernelWaits.Add(-1)
	for {
		f, err := s.open(name)
		if err == nil {
			f.inGate, _ = f.lock(waitLock, 0, 1)
		}
		gatesMu.Lock()
		wanted := g.waiting > 0
		if wanted {
			g.waiting--
		}
		last := g.waiting == 0
		if last {
			delete(gates, path)
		}
		gatesMu.Unlock()

		if wanted {
			g.ready <- f
		} else if err == nil {
			f.discard()
		}
		if last {
			return
		}
	}
}
