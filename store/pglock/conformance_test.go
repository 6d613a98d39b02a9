//go:build integration

package pglock_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/store/pglock"
)

func TestMain(m *testing.M) {
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		return pglock.OpenStore(context.Background(), url)
	})
}

func TestConformance(t *testing.T) {
	for _, mode := range modes {
		t.Run(mode, func(t *testing.T) {
			s := startServer(t)
			restart := func() {
				if err := s.Restart(); err != nil {
					t.Error(err)
				}
			}
			drivertest.Run(t, drivertest.Server{URL: s.URL() + "?mode=" + mode, Pause: s.Pause, Restart: restart})
		})
	}
	// Behind a pooler there are no notifications, and the isolation level and schema must be set per transaction.
	t.Run("pooler", func(t *testing.T) {
		s := startServer(t, "-c", "default_transaction_isolation=serializable")
		execute(t, s.URL(), "CREATE SCHEMA locks")
		drivertest.Run(t, drivertest.Server{URL: startPooler(t, s).URL() + "?schema=locks"})
	})
}
