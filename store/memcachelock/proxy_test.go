//go:build integration

package memcachelock_test

import (
	"bytes"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/store/memcachelock"
)

// startProxy returns the URL of a proxy for a new server. While the flag is set, the proxy answers the given command
// itself, or hangs up if the reply is empty.
func startProxy(t *testing.T, command, reply string) (url string, active *atomic.Bool) {
	t.Helper()
	target := start(t).Addr()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	storetest.Must(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	active = new(atomic.Bool)
	active.Store(true)
	serve := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("tcp", target)
		if err != nil {
			return
		}
		defer server.Close()
		go func() { _, _ = io.Copy(client, server) }()
		request := make([]byte, 4096) // the client sends one small command at a time
		for {
			n, err := client.Read(request)
			intercepted := active.Load() && bytes.HasPrefix(request[:n], []byte(command))
			switch {
			case err != nil, intercepted && reply == "":
				return
			case intercepted:
				_, _ = io.WriteString(client, reply)
			default:
				_, _ = server.Write(request[:n])
			}
		}
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go serve(client)
		}
	}()
	return "memcached://" + listener.Addr().String(), active
}

func TestServerThatHasRunForLongDoesNotPause(t *testing.T) {
	t.Parallel()
	url, _ := startProxy(t, "stats", "STAT uptime 35\r\nEND\r\n")
	storetest.WantNoPause(t, open(t, url).Store())
}

func TestProxyThatHidesUptimeIsRefused(t *testing.T) {
	t.Parallel()
	for _, reply := range []string{"", "ERROR\r\n", "STAT pid 1\r\nEND\r\n"} {
		url, _ := startProxy(t, "stats", reply)
		_, err := memcachelock.OpenStore(t.Context(), url)
		storetest.WantErrorText(t, err, driver.ErrUnsafe, "uptime")
		storetest.WantNoPause(t, open(t, url+"?accept=lost-locks").Store())
	}
}

func TestProxyThatHidesOnlySettingsIsUsed(t *testing.T) {
	t.Parallel()
	for _, reply := range []string{"ERROR\r\n", "CLIENT_ERROR bad stats command\r\n"} {
		url, _ := startProxy(t, "stats settings", reply)
		storetest.WantNoPause(t, open(t, url+"?grace=0").Store())
	}
}

func TestErrorReplyIsNoOutage(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"add", "gets"} {
		for reply, temporary := range map[string]bool{"SERVER_ERROR busy": true, "CLIENT_ERROR no": false, "ERROR": false} {
			url, active := startProxy(t, command, reply+"\r\n")
			active.Store(false)
			store := open(t, url+"?grace=0").Store()
			_, err := store.Acquire(t.Context(), storetest.Request("job", time.Minute))
			storetest.Must(t, err)
			active.Store(true)
			_, err = store.Acquire(t.Context(), storetest.Request("job", time.Minute))
			if err == nil || driver.IsOutage(err) || driver.IsTemporary(err) != temporary {
				t.Errorf("after %q to %s, Acquire = %v; want no outage, and temporary: %t", reply, command, err, temporary)
			}
		}
	}
}

func TestErrorOfFullServerNamesRemedy(t *testing.T) {
	t.Parallel()
	url, _ := startProxy(t, "add", "SERVER_ERROR out of memory storing object\r\n")
	_, err := memcachelock.OpenStore(t.Context(), url)
	storetest.WantErrorText(t, err, driver.ErrRefused, "--memory-limit")
}
