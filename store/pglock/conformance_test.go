package pglock_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver/pgtest"
	"github.com/holdfast-go/holdfast/store/pglock"
)

func TestMain(m *testing.M) {
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		return pglock.OpenStore(context.Background(), url)
	})
}

func start(t *testing.T, args ...string) *pgtest.Server {
	t.Helper()
	s, err := pgtest.Start(args...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func suite(t *testing.T, mode string, ttl time.Duration) {
	s := start(t)
	drivertest.Run(t, drivertest.Server{
		URL:   s.URL() + "?mode=" + mode,
		TTL:   ttl,
		Pause: s.Pause,
		Restart: func() {
			if err := s.Restart(); err != nil {
				t.Error(err)
			}
		},
	})
}

func TestSuiteLease(t *testing.T) { suite(t, "lease", 2*time.Second) }

// The longer TTL is for the order of the queue: each wait opens a connection, and the suite only pauses between them.
func TestSuiteSession(t *testing.T) { suite(t, "session", 4*time.Second) }
