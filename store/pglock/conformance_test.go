//go:build integration

package pglock_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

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
			server := drivertest.Server{URL: s.URL() + "?mode=" + mode, Pause: s.Pause, Restart: restart}
			if mode == "session" {
				server.Waiters = sessionWaiters(t, s.URL())
			}
			drivertest.Run(t, server)
		})
	}
	// Behind a pooler there are no notifications, and the isolation level and schema must be set per transaction.
	t.Run("pooler", func(t *testing.T) {
		s := startServer(t, "-c", "default_transaction_isolation=serializable")
		execute(t, s.URL(), "CREATE SCHEMA locks")
		drivertest.Run(t, drivertest.Server{URL: startPooler(t, s).URL() + "?schema=locks"})
	})
}

// sessionWaiters returns a function that counts the waiters for an advisory lock, or returns -1 during an outage.
func sessionWaiters(t *testing.T, url string) func(name string) int {
	pool, err := pgxpool.New(t.Context(), url)
	check(t, err)
	t.Cleanup(pool.Close)
	return func(name string) int {
		n := -1
		_ = pool.QueryRow(t.Context(), `SELECT count(*) FROM pg_locks
			WHERE NOT granted AND (classid::bigint << 32) | objid::bigint = hashtextextended($1, 0)`, name).Scan(&n)
		return n
	}
}
