package hazelcastlock_test

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver/hazelcasttest"
	"github.com/holdfast-go/holdfast/store/hazelcastlock"
)

// ttl is how long the members of the suite keep the session of a dead client.
const ttl = 2 * time.Second

// short asks for no longer TTL than the members keep. One case of the suite wants more.
type short struct{ driver.Store }

func (s short) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	less := *r
	less.TTL = min(r.TTL, ttl)
	return s.Store.Acquire(ctx, &less)
}

func open(url string, _ time.Duration) (driver.Store, error) {
	s, err := hazelcastlock.OpenStore(context.Background(), url, 0)
	return short{s}, err
}

func TestMain(m *testing.M) { drivertest.Main(m, open) }

func start(t *testing.T, version string, kept time.Duration) hazelcasttest.Cluster {
	t.Helper()
	c, err := hazelcasttest.Start(version, kept)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Remove)
	return c
}

func TestSuite(t *testing.T) {
	c := start(t, hazelcasttest.Version, ttl)
	signal := func(sig syscall.Signal) {
		for _, m := range c {
			_ = m.Signal(sig)
		}
	}
	drivertest.Run(t, drivertest.Server{
		URL: c.URL(0), TTL: ttl,
		Pause: func() func() {
			signal(syscall.SIGSTOP)
			return func() { signal(syscall.SIGCONT) }
		},
	})
}
