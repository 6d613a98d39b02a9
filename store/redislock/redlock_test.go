//go:build integration

package redislock_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

func startRedlock(t *testing.T, n int) (servers []*redistest.Server, url string) {
	var hosts []string
	for range n {
		s := startVolatile(t)
		servers, hosts = append(servers, s), append(hosts, s.Addr())
	}
	return servers, "redlock://" + strings.Join(hosts, ",")
}

// The whole suite runs with the first member unresponsive.
func TestConformanceRedlock(t *testing.T) {
	tier.Slow(t)
	servers, url := startRedlock(t, 3)
	servers[0].Pause()
	drivertest.Run(t, drivertest.Server{
		URL:      url,
		Pause:    servers[1].Pause,
		Reroute:  drivertest.ReplaceAddrs(url, servers[1].Addr(), servers[2].Addr()),
		NewLogin: newLogin(t, url, servers[1:]...),
		Crowds:   true,
		Include: func(name string) bool {
			if name == "Cleanup/RetryReturnsOwnHold" {
				return false // a quorum gives each attempt a new owner, and cleans up after one that fails
			}
			// With a member paused, this case takes most of a minute.
			return tier.IsLong() || name != "Outage/FailedAcquiresLeaveNothing"
		},

		ContentionTimeout: 64 * time.Millisecond, // see maxBackoff in package quorum
	})
}

// Members restart without their data, a minority at a time.
func TestRedlockRollingRestart(t *testing.T) {
	t.Parallel()
	servers, url := startRedlock(t, 5)
	s := mustOpen(t, url)
	h := mustAcquire(t, s, "a")
	for minority := range slices.Chunk(servers, 2) {
		for _, server := range servers {
			member := mustOpen(t, server.URL())
			storetest.WaitFor(t, "the hold to be repaired", func() bool {
				must(t, storetest.RetryRenew(t, s, h))
				return len(inspect(t, member).Holders) == 1
			})
		}
		for _, server := range minority {
			server.Kill()
		}
		must(t, storetest.RetryRenew(t, s, h))
		_, err := mustOpen(t, url).Acquire(t.Context(), request("b"))
		wantError(t, "Acquire by another client", err, driver.ErrHeld)
		for _, server := range minority {
			must(t, server.Start())
		}
	}
	must(t, storetest.RetryRelease(t, s, h))
}

func TestRedlockRejectsDependentMembers(t *testing.T) {
	t.Parallel()
	servers, url := startRedlock(t, 1)
	alias := storetest.NewRelay(t, servers[0].Addr())
	for _, addr := range []string{alias.Addr(), startReplica(t, servers[0]).Addr()} {
		_, err := open(url+",127.0.0.1:1,"+addr, 0)
		wantError(t, "OpenStore", err, driver.ErrInvalid)
	}
}
