//go:build integration

package pglock_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver/pgtest"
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
		{"RestartedAsStandby", false, func(t *testing.T, s *pgtest.Server) { check(t, s.Demote()) }},
		{"ReadOnly", false, makeReadOnly},
		{"Frozen", false, freeze},
		{"FrozenFirstHost", true, freeze},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			primary := startServer(t)
			standby, relay := startStandby(t, primary), startRelay(t, primary)
			url := urlFor("postgres", relay.Addr())
			if tt.multiHost {
				url = urlFor("postgres", primary.Addr()+","+standby.Addr())
			}
			leases, sessions := openFromPool(t, url, pglock.Lease), openFromPool(t, url, pglock.Session)
			lease, session := acquire(t, leases, "job"), acquire(t, sessions, "job")
			awaitLease := startWaiter(t, openStore(t, url), newRequest("job"))
			awaitSession := startWaiter(t, openStore(t, url+"?mode=session"), newRequest("job"))
			awaitListeners(t, primary, 1)
			awaitSessionWaiters(t, primary, 1)
			awaitSQL(t, primary.URL(), "count(*) = 1 FROM pg_stat_replication WHERE replay_lsn >= pg_current_wal_lsn()")

			tt.demote(t, primary)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if err := sessions.Renew(ctx, []*driver.Hold{session})[0]; err == nil {
				t.Fatal("the old primary confirmed a session lock")
			}
			if err := leases.Renew(ctx, []*driver.Hold{lease})[0]; !errors.Is(err, driver.ErrUnavailable) {
				t.Fatalf("Renew without a primary = %v, want ErrUnavailable", err)
			}
			check(t, standby.Promote())
			relay.SetTarget(standby.Addr())

			check(t, renew(t, leases, lease))
			check(t, leases.Release(t.Context(), lease, 0))
			for _, store := range []driver.Store{leases, sessions} {
				wantPaused(t, store, newRequest("free"), "promoted")
			}
			endPause(t, standby)
			wantLaterToken(t, awaitLease(), lease)
			wantLaterToken(t, awaitSession(), session)
			wantHeld(t, openStore(t, standby.URL()+"?mode=session"), "job")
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
func openFromPool(t *testing.T, url string, mode pglock.Mode) driver.Store {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), url+"?pool_max_conns=1&default_query_exec_mode=simple_protocol")
	check(t, err)
	t.Cleanup(pool.Close)
	conn, err := pool.Acquire(t.Context())
	check(t, err)
	t.Cleanup(conn.Release)
	store, err := pglock.New(t.Context(), pool, mode)
	check(t, err)
	t.Cleanup(func() { _ = store.Close() })
	return store
}

func TestStandby(t *testing.T) {
	t.Parallel()
	primary := startServer(t, "-c", "synchronous_commit=off")
	standby := startStandby(t, primary)
	awaitSQL(t, primary.URL(), "count(*) > 0 FROM pg_stat_replication")
	for _, mode := range modes {
		_, err := pglock.OpenStore(t.Context(), standby.URL()+"?mode="+mode)
		wantError(t, err, "standby")
		if !errors.Is(err, driver.ErrUnavailable) {
			t.Errorf("opening a standby: %v, want ErrUnavailable", err)
		}
		store := openStore(t, urlFor("postgres", standby.Addr()+","+primary.Addr())+"?mode="+mode)
		wantWarning(t, store, "failover")
		wantWarning(t, store, "crash")
	}
}

// The client cannot tell which of two writable servers the others use, and its holder needs time to stop. So it
// reports the loss at once, but does not free the lock before it expires.
func TestSessionHolderNoticesSecondPrimary(t *testing.T) {
	t.Parallel()
	primary := startServer(t)
	relay := startRelay(t, primary)
	store := openStore(t, urlFor("postgres", relay.Addr())+"?mode=session")
	h := acquire(t, store, "job")
	standby := startStandby(t, primary)
	check(t, standby.Promote())
	relay.SetTarget(standby.Addr())
	eventually(t, "the lock to be lost", func() bool { return errors.Is(renew(t, store, h), driver.ErrLost) })
	wantHeldAfterLoss(t, primary, store, h)
}

func TestBrieflyReadOnlyServerFreesNoSessionLock(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	store := openStore(t, s.URL()+"?mode=session")
	h := acquire(t, store, "job")
	makeReadOnly(t, s)
	eventually(t, "the lock to be lost", func() bool { return errors.Is(renew(t, store, h), driver.ErrLost) })
	execute(t, s.URL(), "ALTER SYSTEM RESET default_transaction_read_only", "SELECT pg_reload_conf()")
	awaitSQL(t, s.URL(), "NOT current_setting('transaction_read_only')::bool")
	wantHeldAfterLoss(t, s, store, h)
}

// wantHeldAfterLoss checks that s keeps the lock of the lost hold h through the client's cleanup, and until it closes.
func wantHeldAfterLoss(t *testing.T, s *pgtest.Server, store driver.Store, h *driver.Hold) {
	t.Helper()
	if err := store.Release(t.Context(), h, 0); !errors.Is(err, driver.ErrLost) {
		t.Errorf("Release = %v, want ErrLost", err)
	}
	wantHeld(t, openStore(t, s.URL()+"?mode=session"), h.Name)
	check(t, store.Close())
	awaitSQL(t, s.URL(), "count(*) = 0 FROM pg_locks WHERE locktype = 'advisory'")
}

func TestTokensIncreaseAfterDataLoss(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	for _, mode := range modes {
		store := openStore(t, s.URL()+"?mode="+mode)
		previous := acquire(t, store, mode)
		for _, statement := range []string{
			"ALTER SEQUENCE holdfast_tokens RESTART", // as after a move by logical replication
			"DROP TABLE holdfast_locks; DROP SEQUENCE holdfast_tokens",
		} {
			check(t, store.Release(t.Context(), previous, 0))
			execute(t, s.URL(), statement)
			next := acquire(t, store, mode)
			wantLaterToken(t, next, previous)
			previous = next
		}
	}
	// A sequence that is ahead of the clock is what a backward clock step leaves behind.
	execute(t, s.URL(), "SELECT setval('holdfast_tokens', 1::bigint << 55)")
	wantLaterToken(t, acquire(t, openStore(t, s.URL()), "job"), &driver.Hold{Token: 1 << 55})
}

func TestTerminatedConnections(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	for mode, want := range map[string]error{"lease": nil, "session": driver.ErrLost} {
		store := openStore(t, s.URL()+"?mode="+mode)
		h := acquire(t, store, mode)
		check(t, store.Release(t.Context(), acquire(t, store, "other"), 0))
		execute(t, s.URL(),
			"SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'holdfast'")
		if _, err := store.Acquire(t.Context(), newRequest("other")); err != nil {
			t.Errorf("%s: Acquire on a stale connection: %v", mode, err)
		}
		if err := renew(t, store, h); !errors.Is(err, want) {
			t.Errorf("%s: Renew = %v, want %v", mode, err, want)
		}
	}
}
