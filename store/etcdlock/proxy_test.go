//go:build integration

package etcdlock_test

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/etcdtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// startProxy runs "etcd grpc-proxy" or "etcd gateway" in front of c.
func startProxy(t *testing.T, c *etcdtest.Cluster, command string, args ...string) (addr string) {
	t.Helper()
	server := orPanic(testserver.NewServer("etcdproxy"))
	t.Cleanup(func() {
		if server.Exited() {
			t.Errorf("%s exited: %s", command, orPanic(os.ReadFile(server.Log)))
		}
		server.Close()
	})
	server.Port = testserver.FreePort()
	args = append([]string{command, "start"}, args...)
	args = append(args, "--endpoints="+c.Nodes[0].Addr(), "--listen-addr="+server.Addr())
	if command == "grpc-proxy" { // it exits if it cannot reach itself at this address
		args = append(args, "--advertise-client-url="+server.Addr())
	}
	cmd := exec.Command(orPanic(testserver.Group("etcd").Tool("etcd-v"+etcdtest.Version)), args...)
	cmd.Dir = server.Dir
	must(t, server.Process.Start(cmd))
	must(t, server.WaitReady(func() bool {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", server.Addr())
		return err == nil && conn.Close() == nil
	}))
	return server.Addr()
}

func TestProxies(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := start(t, 1)
	for name, addr := range map[string]string{
		"Gateway":            startProxy(t, c, "gateway"),
		"GRPCProxy":          startProxy(t, c, "grpc-proxy"),
		"GRPCProxyNamespace": startProxy(t, c, "grpc-proxy", "--namespace=app/"),
	} {
		t.Run(name, func(t *testing.T) {
			for _, limit := range []int{1, 2} {
				var holders atomic.Int64
				var wg sync.WaitGroup
				for range 20 {
					locks := open(t, "etcd://"+addr, nil)
					wg.Go(func() {
						for range 3 {
							err := locks.Do(t.Context(), name, func(ctx context.Context) error {
								defer holders.Add(-1)
								if holders.Add(1) > int64(limit) {
									return errors.New("too many holders")
								}
								_, err := locks.Inspect(ctx, name)
								return err
							}, holdfast.Limit(limit))
							if err != nil {
								t.Error(err)
							}
						}
					})
				}
				wg.Wait()
			}
		})
	}
}
