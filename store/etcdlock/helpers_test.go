//go:build integration

package etcdlock_test

import (
	"context"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/etcdtest"
	"github.com/holdfast-go/holdfast/store/etcdlock"
)

func TestMain(m *testing.M) {
	proctest.ClearSettings()
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		return etcdlock.OpenStore(context.Background(), url)
	})
}

func start(tb testing.TB, size int, args ...string) *etcdtest.Cluster {
	tb.Helper()
	c, err := etcdtest.Start(size, args...)
	must(tb, err)
	tb.Cleanup(c.Close)
	return c
}

func open(tb testing.TB, url string, o *holdfast.Options) *holdfast.Client {
	tb.Helper()
	locks, err := etcdlock.Open(tb.Context(), url, o)
	must(tb, err)
	tb.Cleanup(func() { _ = locks.Close() })
	return locks
}

// newClient returns a plain etcd client for the first member of c.
func newClient(tb testing.TB, c *etcdtest.Cluster, opts ...grpc.DialOption) *clientv3.Client {
	tb.Helper()
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{c.Nodes[0].Addr()}, Logger: zap.NewNop(), DialOptions: opts,
	})
	must(tb, err)
	tb.Cleanup(func() { _ = client.Close() })
	return client
}

func newStore(tb testing.TB, client *clientv3.Client) driver.Store {
	tb.Helper()
	store := etcdlock.New(client)
	tb.Cleanup(func() { _ = store.Close() })
	return store
}

func newRequest(name string) *driver.Request { return storetest.Request(name, 5*time.Minute) }

func renew(ctx context.Context, store driver.Store, h *driver.Hold, ttl time.Duration) error {
	changed := *h
	changed.TTL = ttl
	return store.Renew(ctx, []*driver.Hold{&changed})[0]
}

// startWaiter queues for a lock that is held. The channel receives the result of acquiring and then releasing it.
func startWaiter(t *testing.T, locks *holdfast.Client, name string) <-chan error {
	t.Helper()
	result := make(chan error, 1)
	go func() { result <- locks.Do(t.Context(), name, func(context.Context) error { return nil }) }()
	waitFor(t, "a waiter", func() bool {
		info, err := locks.Inspect(t.Context(), name)
		return err == nil && len(info.Waiters) == 1
	})
	return result
}

var (
	must    = storetest.Must
	waitFor = storetest.WaitFor
)
