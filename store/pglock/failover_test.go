//go:build integration

package pglock_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/store/pglock"
)

func TestFailover(t *testing.T) {
	t.Parallel()
	freeze := func(t *testing.T, s *pgtest.Server) { t.Cleanup(s.Pause()) }
	for _, tt := range []struct {
		name      string
		multiHost bool // list both servers instead of moving one address
		demote    func(*testing.T, *pgtest.Server)
	}{
		{"RestartedAsStandby", false, func(t *testing.T, s *pgtest.Server) { must(t, s.Demote()) }},
		{"ReadOnly", false, makeReadOnly},
		{"Frozen", false, freeze},
		{"FrozenFirstHost", true, freeze},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			primary := startServer(t)
			standby, relay := startStandby(t, primary), storetest.NewRelay(t, primary.Addr())
			url := urlFor("postgres", relay.Addr())
			if tt.multiHost {
				url = urlFor("postgres", primary.Addr()+","+standby.Addr())
			}
			store := openFromPool(t, url)
			h := acquire(t, store, "job")
			waiter := storetest.StartWaiter(t, openStore(t, url), newRequest("job"))
			awaitListeners(t, primary, 1)
			awaitSQL(t, primary.URL(), "count(*) = 1 FROM pg_stat_replication WHERE replay_lsn >= pg_current_wal_lsn()")

			tt.demote(t, primary)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if err := store.Renew(ctx, []*driver.Hold{h})[0]; !errors.Is(err, driver.ErrUnavailable) {
				t.Fatalf("Renew without a primary = %v, want ErrUnavailable", err)
			}
			must(t, standby.Promote())
			relay.SetTarget(standby.Addr())

			must(t, renew(t, store, h))
			must(t, store.Release(t.Context(), h, 0))
			storetest.WantPaused(t, store, newRequest("free"), "promoted")
			endPause(t, standby)
			wantLaterToken(t, waiter.Await(), h)
		})
	}
}

func makeReadOnly(t *testing.T, s *pgtest.Server) {
	execute(t, s.URL(), "ALTER SYSTEM SET default_transaction_read_only = on", "SELECT pg_reload_conf()")
	awaitSQL(t, s.URL(), "current_setting('transaction_read_only')::bool")
}

func wantLaterToken(t *testing.T, next, previous *driver.Hold) {
	t.Helper()
	if next.Token <= previous.Token {
		t.Errorf("token %d follows %d", next.Token, previous.Token)
	}
}

// openFromPool opens a store from an application pool that has no free connection.
func openFromPool(t *testing.T, url string) driver.Store {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), url+"?pool_max_conns=1&default_query_exec_mode=simple_protocol")
	must(t, err)
	t.Cleanup(pool.Close)
	conn, err := pool.Acquire(t.Context())
	must(t, err)
	t.Cleanup(conn.Release)
	store, err := pglock.New(t.Context(), pool)
	must(t, err)
	t.Cleanup(func() { _ = store.Close() })
	return store
}

func TestStandby(t *testing.T) {
	t.Parallel()
	primary := startServer(t, "-c", "synchronous_commit=off")
	standby := startStandby(t, primary)
	awaitSQL(t, primary.URL(), "count(*) > 0 FROM pg_stat_replication")
	_, err := pglock.OpenStore(t.Context(), standby.URL())
	wantError(t, err, "standby")
	if !errors.Is(err, driver.ErrUnavailable) {
		t.Errorf("opening a standby: %v, want ErrUnavailable", err)
	}
	store := openStore(t, urlFor("postgres", standby.Addr()+","+primary.Addr()))
	wantWarning(t, store, "failover")
	wantWarning(t, store, "crash")
}

func TestTokensIncreaseAfterDataLoss(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	store := openStore(t, s.URL())
	previous := acquire(t, store, "job")
	for _, statement := range []string{
		"ALTER SEQUENCE holdfast_tokens RESTART", // as after a move by logical replication
		"DROP TABLE holdfast_locks; DROP SEQUENCE holdfast_tokens",
	} {
		must(t, store.Release(t.Context(), previous, 0))
		execute(t, s.URL(), statement)
		openStore(t, s.URL()) // creates what is missing
		next := acquire(t, store, "job")
		wantLaterToken(t, next, previous)
		previous = next
	}
	// A sequence that is ahead of the clock is what a backward clock step leaves behind.
	execute(t, s.URL(), "SELECT setval('holdfast_tokens', 1::bigint << 55)")
	wantLaterToken(t, acquire(t, store, "other"), &driver.Hold{Token: 1 << 55})
}

func TestTerminatedConnections(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	store := openStore(t, s.URL())
	h := acquire(t, store, "job")
	execute(t, s.URL(),
		"SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'holdfast'")
	if _, err := store.Acquire(t.Context(), newRequest("other")); err != nil {
		t.Errorf("Acquire on a stale connection: %v", err)
	}
	must(t, renew(t, store, h))
}
