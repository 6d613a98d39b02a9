//go:build linux && integration

package main

import (
	"io"
	"net"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// A network has a relay for each server, and records what the clients send.
type network struct {
	relays []*testserver.Relay

	mu      sync.Mutex
	streams []*stream
}

func newNetwork(servers []string) (*network, error) {
	n := &network{}
	for _, addr := range servers {
		relay, err := testserver.NewRelay(addr)
		if err != nil {
			return nil, err
		}
		relay.SetTap(n.newStream)
		n.relays = append(n.relays, relay)
	}
	return n, nil
}

func (n *network) addrs() []string {
	var addrs []string
	for _, relay := range n.relays {
		addrs = append(addrs, relay.Addr())
	}
	return addrs
}

func (n *network) setRoundTrip(rtt time.Duration) {
	for _, relay := range n.relays {
		relay.SetLatency(rtt / 2)
	}
}

// bytes returns the amount of data relayed so far, in both directions.
func (n *network) bytes() int64 {
	var total int64
	for _, relay := range n.relays {
		total += relay.Bytes()
	}
	return total
}

func (n *network) newStream() io.Writer {
	n.mu.Lock()
	defer n.mu.Unlock()
	s := &stream{mu: &n.mu}
	n.streams = append(n.streams, s)
	return s
}

// sent returns the data sent so far on each connection. Parsing it can wait until the measurement is over.
func (n *network) sent() [][]byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	var sent [][]byte
	for _, s := range n.streams {
		sent = append(sent, s.data)
	}
	return sent
}

// behindRelay returns s with a relay in front of its only server, which adds the given round trip.
func behindRelay(s *store, roundTrip time.Duration) *store {
	relayed := *s
	relayed.start = func(srv *server) error {
		if err := s.start(srv); err != nil {
			return err
		}
		_, err := srv.addRelay(roundTrip)
		return err
	}
	return &relayed
}

// addRelay replaces the address of the only server with that of a relay, which adds the given round trip.
func (s *server) addRelay(roundTrip time.Duration) (*testserver.Relay, error) {
	relay, err := testserver.NewRelay(s.addrs[0])
	if err != nil {
		return nil, err
	}
	s.addrs = nil
	s.add(relay.Addr(), relay.Close)
	relay.SetLatency(roundTrip / 2)
	return relay, nil
}

// A stream is the data that a client has sent on one connection.
type stream struct {
	mu   *sync.Mutex
	data []byte
}

func (s *stream) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.data = append(s.data, p...)
	return len(p), nil
}

// measureRoundTrip returns the median time in milliseconds to echo one byte over an idle network.
func measureRoundTrip(nominal time.Duration, samples int) (float64, error) {
	echo, err := net.Listen("tcp", testserver.Addr(0))
	if err != nil {
		return 0, err
	}
	go func() {
		if conn, err := echo.Accept(); err == nil {
			_, _ = io.Copy(conn, conn)
		}
	}()
	n, err := newNetwork([]string{echo.Addr().String()})
	if err != nil {
		return 0, err
	}
	n.setRoundTrip(nominal)
	conn, err := net.Dial("tcp", n.addrs()[0])
	if err != nil {
		return 0, err
	}
	buf := make([]byte, 1)
	return medianMillis(samples, func() error {
		if _, err := conn.Write(buf); err != nil {
			return err
		}
		_, err := conn.Read(buf)
		return err
	})
}
