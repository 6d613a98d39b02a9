package httpdial

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A countedConn decrements a counter when it is first closed.
type countedConn struct {
	net.Conn
	open   *atomic.Int64
	closed atomic.Bool
}

func (c *countedConn) Close() error {
	if !c.closed.Swap(true) {
		c.open.Add(-1)
	}
	return c.Conn.Close()
}

func TestFewHandshakesOutlastTheirRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var open atomic.Int64
		silentServer := func(context.Context, string, string) (net.Conn, error) {
			conn, _ := net.Pipe()
			open.Add(1)
			return &countedConn{Conn: conn, open: &open}, nil
		}
		transport := &http.Transport{DialContext: (&Dialer{Connect: silentServer}).Dial, TLSHandshakeTimeout: time.Minute}
		for range 60 {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "https://127.0.0.1", http.NoBody)
			if response, err := transport.RoundTrip(WithOrigin(request)); err == nil {
				_ = response.Body.Close()
				t.Fatal("a silent server responded")
			}
			cancel()
		}
		synctest.Wait()
		if n := open.Load(); n != 3 {
			t.Errorf("%d connections are open after 3 seconds of failed requests, want one per second", n)
		}
		<-time.After(2 * transport.TLSHandshakeTimeout) // let the remaining handshakes end
	})
}
