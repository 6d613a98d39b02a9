package memcachelock

import (
	"bufio"
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// A real memcached cannot be made to answer "busy", so the server is simulated, and so is the time. On a real clock, a
// machine that stalls for a request timeout makes the server look silent.
func TestBusyServerIsNoOutageForCrowd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := func(context.Context, string, string) (net.Conn, error) {
			client, server := net.Pipe()
			go serveBusy(server)
			return client, nil
		}
		s, err := newStore(dial, &endpoint{network: "pipe", address: "busy"}, driver.RequestTimeout, Grace(0))
		storetest.Must(t, err)
		storetest.WantRefusedCrowd(t, s, driver.ErrRefused)
		synctest.Sleep(driver.RequestTimeout) // lets the abandoned commands end
		storetest.Must(t, s.Close())
	})
}

// serveBusy acts as an empty server that stores nothing. It is slow enough for deadlines to pass during requests.
func serveBusy(conn net.Conn) {
	defer conn.Close()
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		reply := "END\r\n"
		if strings.HasPrefix(lines.Text(), "add ") {
			lines.Scan() // the value
			reply = "SERVER_ERROR busy\r\n"
		}
		<-time.After(20 * time.Millisecond)
		_, _ = io.WriteString(conn, reply)
	}
}
