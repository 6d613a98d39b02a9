package memcachelock

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver/netcall"
)

func TestSlowHandshakeServesLaterCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDialer(func(ctx context.Context) (net.Conn, error) {
			<-time.After(5 * time.Second)
			conn, _ := net.Pipe()
			return conn, ctx.Err()
		})
		defer func() { <-time.After(time.Minute) }() // lets the second dial finish
		defer d.close()
		for attempt := range 3 {
			ctx, cancel := netcall.WithRequestTimeout(t.Context())
			conn, _ := d.dial(ctx, "", "")
			cancel()
			if (conn != nil) != (attempt == 2) {
				t.Errorf("attempt %d got the connection %v", attempt, conn)
			}
		}
	})
}
