package testserver

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"
)

// relayToEcho starts a relay to a server that returns whatever it receives.
func relayToEcho(t *testing.T) *Relay {
	t.Helper()
	listener, err := Loopback().Listen()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = io.Copy(conn, conn)
				_ = conn.Close()
			}()
		}
	}()
	relay, err := NewRelay(listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(relay.Close)
	return relay
}

// connect returns a connection on which one byte has been echoed.
func connect(t *testing.T, relay *Relay) net.Conn {
	t.Helper()
	conn, err := Loopback().Dial(relay.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	if err := echo(conn, time.Minute); err != nil {
		t.Fatalf("echo on a new connection: %v", err)
	}
	return conn
}

func echo(conn net.Conn, timeout time.Duration) error {
	if _, err := conn.Write([]byte{1}); err != nil {
		return err
	}
	return receive(conn, timeout)
}

func receive(conn net.Conn, timeout time.Duration) error {
	_ = conn.SetReadDeadline(time.Now().Add(timeout))
	_, err := conn.Read(make([]byte, 1))
	return err
}

func wantSilence(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("read = %v, want a timeout", err)
	}
}

func wantReset(t *testing.T, err error) {
	t.Helper()
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("read = %v, want a broken connection", err)
	}
}

func TestRelayCountsTraffic(t *testing.T) {
	relay := relayToEcho(t)
	connect(t, relay)
	connect(t, relay)
	if relay.Connections() != 2 || relay.Bytes() != 4 {
		t.Errorf("counted %d connections and %d bytes, want 2 and 4", relay.Connections(), relay.Bytes())
	}
}

func TestBlackholeSparesNewConnections(t *testing.T) {
	relay := relayToEcho(t)
	conn := connect(t, relay)
	relay.Blackhole()
	wantSilence(t, echo(conn, 20*time.Millisecond))
	connect(t, relay)
}

func TestStaleConnectionLooksHealthyUntilUsed(t *testing.T) {
	relay := relayToEcho(t)
	conn := connect(t, relay)
	relay.ResetOnUse()
	wantSilence(t, receive(conn, 20*time.Millisecond))
	wantReset(t, echo(conn, time.Minute))
	connect(t, relay)
}

func TestRefuseEndsWithResume(t *testing.T) {
	relay := relayToEcho(t)
	conn := connect(t, relay)
	resume := relay.Refuse()
	wantReset(t, receive(conn, time.Minute))
	if conn, err := Loopback().Dial(relay.Addr()); err == nil {
		wantReset(t, echo(conn, time.Minute))
		_ = conn.Close()
	}
	resume()
	connect(t, relay)
}

func TestFreezeDeliversRequestsLate(t *testing.T) {
	relay := relayToEcho(t)
	conn := connect(t, relay)
	resume := relay.Freeze()
	wantSilence(t, echo(conn, 20*time.Millisecond))
	resume()
	if err := receive(conn, time.Minute); err != nil {
		t.Errorf("read after the freeze: %v", err)
	}
}
