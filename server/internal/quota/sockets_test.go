package quota

import (
	"log/slog"
	"net"
	"testing"
	"testing/synctest"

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

func TestFloodEvictsOnlyItsOwnConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(&Options{MaxConnections: 20, Log: slog.New(slog.DiscardHandler)})
		network := &fakeNetwork{}
		l := m.Listen(network)
		accept := func(peer string) *Socket {
			network.peer = peer
			conn, _ := l.Accept()
			return SocketOf(conn)
		}
		const flooder = "192.0.2.1"
		kept := map[string]*Socket{"busy": accept(flooder), "idle": accept(flooder), "new": accept("192.0.2.2")}
		m.Connect(kept["busy"], auth.Local, Ordinary)
		free, _ := m.Connect(kept["idle"], auth.Local, Ordinary)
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

func TestSeveralTenantsLeaveRoomForAnother(t *testing.T) {
	m := New(&Options{MaxConnections: 400, AccessTokens: []auth.AccessToken{}, Log: slog.New(slog.DiscardHandler)})
	connect := func(name string) error {
		_, err := m.Connect(nil, &auth.Caller{Identity: auth.Identity{Name: name}}, Urgent)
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
