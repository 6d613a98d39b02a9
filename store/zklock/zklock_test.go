package zklock_test

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver/zktest"
	"github.com/holdfast-go/holdfast/store/zklock"
)

func open(url string, _ time.Duration) (driver.Store, error) {
	return zklock.OpenStore(context.Background(), url, 0)
}

func TestMain(m *testing.M) { drivertest.Main(m, open) }

func start(t *testing.T) *zktest.Server {
	t.Helper()
	s, err := zktest.Start()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Remove)
	return s
}

func TestSuite(t *testing.T) {
	s := start(t)
	drivertest.Run(t, drivertest.Server{
		URL: s.URL(),
		Pause: func() func() {
			_ = s.Signal(syscall.SIGSTOP)
			return func() { _ = s.Signal(syscall.SIGCONT) }
		},
		Restart: func() {
			if err := s.Restart(); err != nil {
				t.Error(err)
			}
		},
	})
}

// On three servers a client may read what the others have not told its server yet.
func TestSuiteOnEnsemble(t *testing.T) {
	servers, err := zktest.StartEnsemble()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(servers.Remove)
	drivertest.Run(t, drivertest.Server{URL: servers.URL()})
}
