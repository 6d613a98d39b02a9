//go:build integration

package kubelock

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver/kubetest"
)

func TestMain(m *testing.M) {
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		return OpenStore(context.Background(), url)
	})
}

func startServer(t *testing.T) *kubetest.Server {
	t.Helper()
	server, err := kubetest.Start()
	check(t, err)
	t.Cleanup(server.Close)
	return server
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestConformance(t *testing.T) {
	server := startServer(t)
	drivertest.Run(t, drivertest.Server{URL: server.URL(), TTL: 3 * time.Second, Pause: server.Pause, Restart: func() {
		if err := server.Restart(); err != nil {
			t.Error(err)
		}
	}})
}
