//go:build integration && long

package pglock_test

import (
	"slices"
	"testing"

	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver/pgtest"
)

func TestLongConformanceBehindPgBouncer(t *testing.T) {
	pooler := startPooler(t, startServer(t))
	url := pooler.URL()
	drivertest.Run(t, drivertest.Server{URL: url, Reroute: drivertest.ReplaceAddrs(url, pooler.Addr()), Crowds: true})
}

func TestLongConformanceBehindPgpool(t *testing.T) {
	for _, mode := range modes {
		t.Run(mode, func(t *testing.T) {
			primary := startServer(t)
			servers := []*pgtest.Server{primary, startStandby(t, primary)}
			var server drivertest.Server
			if mode == "session" {
				slices.Reverse(servers) // see TestSessionModeBehindPgpool
				server.Waiters = sessionWaiters(t, primary.URL())
			}
			pgpool := startPgpool(t, servers, "num_init_children = 300", "write_function_list = 'nextval'")
			server.URL = pgpool.URL() + "?mode=" + mode
			drivertest.Run(t, server)
		})
	}
}
