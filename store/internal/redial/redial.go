// Package redial connects to one of several servers, for drivers that have their own protocol client.
package redial

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
)

// Dialer tries servers one at a time. It moves on quickly from a server that does not respond, but lets that attempt
// continue for [netcall.ConnectTimeout]. If the attempt then succeeds, the server is only slow, and Dialer allows it
// twice as long as it took.
//
// Racing the servers and keeping the first connection, as RFC 8305 does, would be simpler. But a ZooKeeper session
// belongs to the connection that claimed it last, so only the latest attempt is usable.
type Dialer[C io.Closer] struct {
	Servers []string // HOST:PORT

	// Timeout is how long to wait for a server that is not known to be slow. The default is [driver.RequestTimeout] for a
	// single server, and otherwise a second, which leaves time to try the others.
	Timeout time.Duration

	// Dial connects and completes the handshake, and returns promptly when ctx is done. The connection must outlive
	// ctx. Calls may overlap.
	Dial func(ctx context.Context, addr string) (C, error)

	next      int             // the index of the server to try next
	search    context.Context // shared by all attempts since the last success
	endSearch context.CancelFunc
	attempts  sync.WaitGroup

	mu   sync.Mutex
	slow map[string]time.Duration // by address, the duration of a handshake that has just finished
}

// Connect tries each server once, starting after the one that it tried last, and returns the first connection. Its
// error joins those of all servers and has passed through [netcall.Classify]. If a server did not respond in time, it
// matches [os.ErrDeadlineExceeded].
//
// Calls must not overlap, and must all pass the same context, whose cancellation ends any remaining attempts.
func (d *Dialer[C]) Connect(ctx context.Context) (C, error) {
	if d.search == nil {
		d.search, d.endSearch = context.WithCancel(ctx)
	}
	var errs []error
	for range d.Servers {
		addr := d.Servers[d.next]
		d.next = (d.next + 1) % len(d.Servers)
		conn, err := d.attempt(addr)
		if err == nil {
			d.endSearch()
			d.search = nil
			d.Wait()
			clear(d.slow)
			return conn, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	var none C
	return none, netcall.Classify(errors.Join(errs...))
}

// Wait blocks until all attempts have ended. Call it after canceling the context of Connect.
func (d *Dialer[C]) Wait() { d.attempts.Wait() }

func (d *Dialer[C]) timeout() time.Duration {
	switch {
	case d.Timeout != 0:
		return d.Timeout
	case len(d.Servers) > 1:
		return time.Second
	}
	return driver.RequestTimeout
}

// attempt dials one server and waits for as long as that server is allowed.
func (d *Dialer[C]) attempt(addr string) (C, error) {
	type result struct {
		conn C
		err  error
	}
	results := make(chan result)
	abandoned := make(chan struct{})
	defer close(abandoned)

	start := time.Now()
	ctx, cancel := context.WithTimeout(d.search, max(d.Timeout, netcall.ConnectTimeout))
	d.attempts.Go(func() {
		defer cancel()
		conn, err := d.Dial(ctx, addr)
		select {
		case results <- result{conn, err}:
		case <-abandoned:
			if err == nil {
				d.markSlow(addr, time.Since(start))
				_ = conn.Close()
			}
		}
	})

	// An earlier attempt may finish in the meantime, so the allowance is known only when the timeout has elapsed.
	for allowed := d.timeout(); time.Since(start) < allowed; allowed = 2 * d.takeSlowMark(addr) {
		select {
		case r := <-results:
			return r.conn, r.err
		case <-time.After(allowed - time.Since(start)):
		}
	}
	var none C
	return none, os.ErrDeadlineExceeded
}

func (d *Dialer[C]) markSlow(addr string, took time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.slow == nil {
		d.slow = map[string]time.Duration{}
	}
	d.slow[addr] = took
}

// takeSlowMark returns the duration of the server's last late handshake, or 0. Each mark counts once, so that a server
// that was slow and has since failed does not keep hiding the others.
func (d *Dialer[C]) takeSlowMark(addr string) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	took := d.slow[addr]
	delete(d.slow, addr)
	return took
}
