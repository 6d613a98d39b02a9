//go:build integration

package mysqllock_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/mysqllock"
)

const haproxyConfig = `listen mysql
  mode tcp
  bind %s
  timeout connect 5s
  timeout client 1m
  timeout server 1m
  server primary %s
`

func testHandOffThroughHAProxy(t *testing.T, s *server) {
	tier.Slow(t)
	proxy, err := testserver.NewServer("haproxy")
	must(t, err)
	t.Cleanup(proxy.Close)
	config := filepath.Join(proxy.Dir, "haproxy.cfg")
	url := func() string { return "mysql://root@" + proxy.Addr() + "/" + s.database }
	proxy.Command = func() *exec.Cmd {
		must(t, os.WriteFile(config, fmt.Appendf(nil, haproxyConfig, proxy.Addr(), s.Addr()), 0o600))
		return testserver.All.Command("haproxy", "-db", "-f", config)
	}
	proxy.Ready = func() bool {
		store, err := mysqllock.OpenStore(t.Context(), url())
		return err == nil && store.Close() == nil
	}
	must(t, proxy.Start())

	for _, mode := range modes {
		store := open(t, url()+"?mode="+mode)
		h := acquire(t, store, request(s.database))
		next := request(s.database)
		_, err := store.Acquire(t.Context(), next)
		storetest.WantErrorText(t, err, driver.ErrHeld, "")
		must(t, storetest.Renew(t, store, h))
		released := make(chan error, 1)
		go func() { released <- store.Release(t.Context(), h, 0) }()
		next.Wait = true
		acquire(t, store, next)
		must(t, <-released)
	}
}
