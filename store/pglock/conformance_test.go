//go:build integration

package pglock_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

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

func TestConformance(t *testing.T) {
	for _, mode := range modes {
		t.Run(mode, func(t *testing.T) {
			s := startServer(t)
			restart := func() {
				if err := s.Restart(); err != nil {
					t.Error(err)
				}
				// A grace parameter would rule out the cases with long TTLs, so cut the pause to what this one needs.
				runSQL(t, s, "SELECT FROM holdfast_pause('"+mode+"', -1)")
				runSQL(t, s, "UPDATE holdfast_epoch SET open_at = open_at - interval '28 s'")
			}
			requirePasswords(t, s)
			url := s.URL() + "?mode=" + mode
			server := drivertest.Server{
				URL: url, Pause: s.Pause, Restart: restart, Crowds: true,
				Reroute:  drivertest.ReplaceAddrs(url, s.Addr()),
				NewLogin: func() drivertest.Login { return newLogin(t, s, mode) },
			}
			if mode == "session" {
				server.Waiters = sessionWaiters(t, s.URL())
				server.Capacity = 60 // the default max_conns, less a few holders
			} else {
				server.Work = func() int64 { return tableRowsRead(t, s) }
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

// runSQL runs a statement on a new connection and scans its result, if any. It may be called from any goroutine.
func runSQL(t *testing.T, s *pgtest.Server, statement string, dest ...any) {
	conn, err := pgx.Connect(t.Context(), s.URL())
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close(t.Context())
	if err := conn.QueryRow(t.Context(), statement).Scan(dest...); err != nil && !errors.Is(err, pgx.ErrNoRows) {
		t.Errorf("%s: %v", statement, err)
	}
}

func tableRowsRead(t *testing.T, s *pgtest.Server) (n int64) {
	runSQL(t, s, "SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_user_tables", &n)
	return n
}

func newLogin(t *testing.T, s *pgtest.Server, mode string) drivertest.Login {
	user := "user_" + driver.NewOwner()
	file := filepath.Join(t.TempDir(), "password")
	write := func(password string) {
		if err := os.WriteFile(file, []byte(password), 0o600); err != nil {
			t.Error(err)
		}
	}
	runSQL(t, s, "CREATE ROLE "+user+" SUPERUSER LOGIN PASSWORD 'old'")
	write("old")
	return drivertest.Login{
		URL: urlFor(user, s.Addr()) + "?mode=" + mode + "&password_file=" + file,
		Rotate: func() {
			runSQL(t, s, "ALTER ROLE "+user+" PASSWORD 'new'")
			runSQL(t, s, "SELECT count(pg_terminate_backend(pid, 60000)) FROM pg_stat_activity WHERE usename = '"+user+"'", nil)
		},
		Update: func() { write("new") },
	}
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
