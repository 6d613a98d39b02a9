package anystore_test

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/anystore"
)

// listen starts a server that sends the greeting, which may be empty, and then ignores its client.
func listen(t *testing.T, greeting string) (addr string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	storetest.Check(t, err)
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = io.WriteString(conn, greeting)
				_, _ = io.Copy(io.Discard, conn)
			}()
		}
	}()
	return listener.Addr().String()
}

func TestFailedHandshakeHasHint(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const hint = "check the URL's scheme and port"
	mysql := listen(t, "d\x00\x00\x00\n8.4.0\x00"+strings.Repeat("x", 93))
	silent := listen(t, "")
	urls := []string{"mysql://app@" + silent + "/shop"}
	for _, scheme := range []string{
		"redis", "rediss", "postgres", "mongodb", "etcd", "etcds", "zk", "memcached", "hazelcast", "holdfast", "holdfasts",
	} {
		urls = append(urls, scheme+"://"+mysql, scheme+"://"+silent)
	}
	var wg sync.WaitGroup
	for _, url := range urls {
		wg.Go(func() {
			ctx, cancel := netcall.WithTimeout(t.Context(), 4*time.Second)
			defer cancel()
			_, err := anystore.OpenStore(ctx, url, 0)
			if strings.Count(fmt.Sprint(err), hint) != 1 {
				t.Errorf("open %s: %v, want one hint", url, err)
			}
		})
	}
	wg.Wait()
}
