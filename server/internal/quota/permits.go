package quota

import (
	"errors"
	"net"
	"runtime"
	"time"
)

// maxPermitTime is how long a connection may keep its permit. That is enough to compute the slowest TLS handshake, so a
// connection that takes longer is not using the CPU but waiting for something, such as a health check.
const maxPermitTime = 20 * time.Millisecond

// maxPermitWait is how long a connection queues for a permit before it is closed. Without this limit, each connection
// in a long queue would get its permit just as its peer gave up, and no handshake from that network would complete.
const maxPermitWait = 3 * time.Second

var errNoPermit = errors.New("too many anonymous connections from this address are waiting to be served")

// maxPermits leaves half of the cores to callers who have authenticated.
func maxPermits() int { return max(runtime.GOMAXPROCS(0)/2, 1) }

// Read implements [net.Conn]. On an anonymous socket, it returns data only once the socket has a permit to process
// that, whatever the read deadline. It keeps the permit until it is used again or has authenticated.
//
// A peer that replays a ClientHello spends nothing, and costs the daemon a key exchange and a signature. Go's scheduler
// has no priorities, so with thousands of those ready to run, each step of a renewal would wait behind all of them.
// A limit below TLS covers every kind of handshake, as well as the parsing and rejection of requests.
func (s *socket) Read(p []byte) (int, error) {
	s.releasePermit()
	n, err := s.Conn.Read(p)
	if n == 0 || s.table.permits == nil || s.admitted.Load() {
		return n, err
	}
	if err := s.acquirePermit(); err != nil {
		return 0, errors.Join(err, s.Close()) // because the data is lost
	}
	return n, err
}

// Write implements [net.Conn].
func (s *socket) Write(p []byte) (int, error) {
	s.releasePermit() // the write may block
	return s.Conn.Write(p)
}

// acquirePermit blocks until the socket has a permit, for at most maxPermitWait.
func (s *socket) acquirePermit() error {
	s.table.mu.Lock()
	network := s.group
	s.table.mu.Unlock()
	if network == nil {
		return nil // it has just been closed or admitted
	}
	// A handshake needs a permit for each of its steps, and should not wait behind the new connections every time.
	queue := network.arriving
	if s.hadPermit.Load() {
		queue = network.continuing
	}
	s.hadPermit.Store(true)
	timeout := time.After(maxPermitWait)

	// Channels serve their senders in order. With only the head of each queue waiting for a permit, the networks
	// alternate, and a flood delays only those who share its addresses.
	if err := s.enter(queue, timeout); err != nil {
		return err
	}
	defer func() { <-queue }()
	if err := s.enter(s.table.permits, timeout); err != nil {
		return err
	}
	s.permit.Store(time.AfterFunc(maxPermitTime, func() { <-s.table.permits }))
	return nil
}

func (s *socket) enter(semaphore chan<- struct{}, timeout <-chan time.Time) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-s.gone:
		return net.ErrClosed
	case <-timeout:
		return errNoPermit
	}
}

// releasePermit does nothing unless the socket has a permit.
func (s *socket) releasePermit() {
	timer := s.permit.Swap(nil)
	if timer == nil {
		return
	}
	stillRunning := timer.Stop()
	if stillRunning {
		<-s.table.permits
	}
}
