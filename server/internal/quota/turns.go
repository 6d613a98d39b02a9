package quota

import (
	"errors"
	"net"
	"runtime"
	"time"
)

// maxTurnTime ends the turn of a connection whose goroutine is waiting for something, such as a health check. It is
// longer than the slowest TLS handshake.
const maxTurnTime = 20 * time.Millisecond

// maxTurnWait sheds load. Without it, a long line would reach each connection just as that timed out, and no handshake
// from its network would complete.
const maxTurnWait = 3 * time.Second

var errNoTurn = errors.New("too many anonymous connections from this address are waiting to be served")

// maxTurns leaves half of the cores to callers who have authenticated.
func maxTurns() int { return max(runtime.GOMAXPROCS(0)/2, 1) }

// Read implements [net.Conn]. On an anonymous socket, it returns data only once it is the socket's turn to process
// that, whatever the read deadline. The turn lasts until the socket is used again or has authenticated.
//
// A peer that replays a ClientHello spends nothing, and costs the daemon a key exchange and a signature. Go's scheduler
// has no priorities, so with thousands of those ready to run, each step of a renewal would wait behind all of them.
// Taking turns below TLS covers every kind of handshake, as well as the parsing and rejection of requests.
func (s *socket) Read(p []byte) (int, error) {
	s.endTurn()
	n, err := s.Conn.Read(p)
	if n == 0 || s.table.turns == nil || s.admitted.Load() {
		return n, err
	}
	if err := s.awaitTurn(); err != nil {
		return 0, errors.Join(err, s.Close()) // because the data is lost
	}
	return n, err
}

// Write implements [net.Conn].
func (s *socket) Write(p []byte) (int, error) {
	s.endTurn() // the write may block
	return s.Conn.Write(p)
}

// awaitTurn blocks until the socket's turn begins, for at most maxTurnWait.
func (s *socket) awaitTurn() error {
	s.table.mu.Lock()
	network := s.group
	s.table.mu.Unlock()
	if network == nil {
		return nil // it has just been closed or admitted
	}
	// A handshake takes several turns, and should not wait behind the new connections for each of them.
	line := network.arriving
	if s.hadTurn.Load() {
		line = network.continuing
	}
	s.hadTurn.Store(true)
	timeout := time.After(maxTurnWait)

	// Channels serve their senders in order. With only the head of each line waiting for a turn, the networks
	// alternate, and a flood delays only those who share its addresses.
	if err := s.enter(line, timeout); err != nil {
		return err
	}
	defer func() { <-line }()
	if err := s.enter(s.table.turns, timeout); err != nil {
		return err
	}
	s.turn.Store(time.AfterFunc(maxTurnTime, func() { <-s.table.turns }))
	return nil
}

func (s *socket) enter(semaphore chan<- struct{}, timeout <-chan time.Time) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-s.gone:
		return net.ErrClosed
	case <-timeout:
		return errNoTurn
	}
}

// endTurn does nothing unless the socket has a turn.
func (s *socket) endTurn() {
	timer := s.turn.Swap(nil)
	if timer == nil {
		return
	}
	stillRunning := timer.Stop()
	if stillRunning {
		<-s.table.turns
	}
}
