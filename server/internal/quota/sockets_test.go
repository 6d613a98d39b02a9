package quota

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// A fakeNetwork is a listener whose next connection comes from the address in peer.
type fakeNetwork struct {
	net.Listener
	peer string
}

func (n *fakeNetwork) Accept() (net.Conn, error) { return &fakeConn{peer: net.ParseIP(n.peer)}, nil }

type fakeConn struct {
	net.Conn
	peer net.IP
}

func (c *fakeConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: c.peer} }

func (c *fakeConn) Close() error { return nil }

func (c *fakeConn) Read(p []byte) (int, error) { return len(p), nil }

func (c *fakeConn) Write(p []byte) (int, error) { return len(p), nil }

// newDoor returns a meter with access tokens, and a function that accepts a connection from the given address.
func newDoor() (m *Meter, accept func(peer string) *socket) {
	m = New(&Options{MaxConnections: 20, AccessTokens: []auth.AccessToken{}, Log: slog.New(slog.DiscardHandler)})
	network := &fakeNetwork{}
	l := m.Listen(network)
	return m, func(peer string) *socket {
		network.peer = peer
		conn, _ := l.Accept()
		return socketOf(conn)
	}
}

const flooder = "192.0.2.1"

// timeToRead returns how long a read of s blocks.
func timeToRead(s *socket) time.Duration {
	start := time.Now()
	s.Read(make([]byte, 1))
	return time.Since(start)
}

func TestAnonymousConnectionsAreServedRoundRobinByNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, accept := newDoor()
		established := accept(flooder)
		m.connect(established, auth.Local, Ordinary)

		const handshakeTime = time.Millisecond
		var begun atomic.Int64
		var flood sync.WaitGroup
		defer flood.Wait()
		for range 500 {
			s := accept(flooder)
			flood.Go(func() {
				timeToRead(s)
				begun.Add(1)
				time.Sleep(handshakeTime)
				s.Write(nil)
			})
		}
		synctest.Wait()
		if got := int(begun.Load()); got != maxPermits() {
			t.Errorf("%d handshakes are in progress, want %d", got, maxPermits())
		}
		if waited := timeToRead(established); waited > 0 {
			t.Errorf("an authenticated connection waited for %v", waited)
		}
		if waited := timeToRead(accept("192.0.2.2")); waited > 2*handshakeTime {
			t.Errorf("a connection from another address waited for %v", waited)
		}
	})
}

func TestSomeHandshakesCompleteWhenThereAreTooMany(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, accept := newDoor()
		const stepsPerHandshake = 3
		const timeout = 5 * time.Second
		const stepTime = 15 * time.Millisecond
		clients := min(330*maxPermits(), 1000)
		var completed atomic.Int64
		var herd sync.WaitGroup
		start := time.Now()
		for range clients {
			s := accept(flooder)
			herd.Go(func() {
				defer s.Close()
				for range stepsPerHandshake {
					if _, err := s.Read(make([]byte, 1)); err != nil {
						return
					}
					time.Sleep(stepTime)
				}
				if time.Since(start) < timeout {
					completed.Add(1)
				}
			})
		}
		herd.Wait()
		if got := completed.Load(); got < 50 {
			t.Errorf("%d of %d handshakes completed in time", got, clients)
		}
	})
}

func TestPermitIsReleased(t *testing.T) {
	for name, test := range map[string]struct {
		end  func(*Meter, *socket)
		want time.Duration
	}{
		"write":          {end: func(_ *Meter, s *socket) { s.Write(nil) }},
		"read":           {end: func(_ *Meter, s *socket) { s.Read(nil) }},
		"close":          {end: func(_ *Meter, s *socket) { s.Close() }},
		"authentication": {end: func(m *Meter, s *socket) { m.connect(s, auth.Local, Ordinary) }},
		"blocked":        {end: func(*Meter, *socket) {}, want: maxPermitTime},
	} {
		synctest.Test(t, func(t *testing.T) {
			m, accept := newDoor()
			for range maxPermits() {
				s := accept(flooder)
				timeToRead(s)
				test.end(m, s)
			}
			if waited := timeToRead(accept(flooder)); waited != test.want {
				t.Errorf("%s: the next connection waited for %v, want %v", name, waited, test.want)
			}
		})
	}
}

func TestClosingEndsWaitForPermit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, accept := newDoor()
		for range maxPermits() {
			timeToRead(accept(flooder))
		}
		s := accept(flooder)
		time.AfterFunc(time.Millisecond, func() { s.Close() })
		if _, err := s.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
			t.Errorf("got %v, want net.ErrClosed", err)
		}
	})
}

func TestFloodEvictsOnlyItsOwnConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, accept := newDoor()
		kept := map[string]*socket{"busy": accept(flooder), "idle": accept(flooder), "new": accept("192.0.2.2")}
		m.connect(kept["busy"], auth.Local, Ordinary)
		free, _ := m.connect(kept["idle"], auth.Local, Ordinary)
		free()
		for range 10_000 {
			accept(flooder)
		}
		for state, s := range kept {
			if s.closed {
				t.Errorf("the %s connection was closed", state)
			}
		}
		if open, _, limit := m.Connections(); open != limit+m.sockets.room {
			t.Errorf("%d connections are open, want %d", open, limit+m.sockets.room)
		}
	})
}

func TestFloodOfRenewalsEvictsOnlyItsOwnConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, accept := newDoor()
		other := &auth.Caller{Name: "other"}
		idle := accept(flooder)
		free, _ := m.connect(idle, other, Ordinary)
		free()
		for range 10_000 {
			if _, err := m.connect(accept(flooder), auth.Local, Urgent); err != nil {
				t.Fatal(err)
			}
		}
		if idle.closed {
			t.Error("another caller's connection was closed")
		}
		if _, err := m.connect(accept(flooder), other, Ordinary); err != nil {
			t.Error(err)
		}
		if open, _, limit := m.Connections(); open != limit+m.sockets.room {
			t.Errorf("%d connections are open, want %d", open, limit+m.sockets.room)
		}
	})
}

func TestSeveralTenantsLeaveRoomForAnother(t *testing.T) {
	m := New(&Options{MaxConnections: 400, AccessTokens: []auth.AccessToken{}, Log: slog.New(slog.DiscardHandler)})
	connect := func(name string) error {
		_, err := m.connect(nil, &auth.Caller{Name: name}, Ordinary)
		return err
	}
	for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
		for range 400 {
			connect(name)
		}
	}
	if err := connect("newcomer"); err != nil {
		t.Error(err)
	}
}
