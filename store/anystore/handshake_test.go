package anystore_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/anystore"
)

func TestFailedHandshakeHasHint(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const hint = "check the URL's scheme and port"
	mysql := storetest.SilentServer(t, "d\x00\x00\x00\n8.4.0\x00"+strings.Repeat("x", 93))
	silent := storetest.SilentServer(t, "")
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
