//go:build integration

package pglock_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/pgtest"
	"github.com/holdfast-go/holdfast/store/pglock"
)

var modes = []string{"lease", "session"}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	check(t, testserver.WaitFor(what, condition))
}

func startServer(t *testing.T, args ...string) *pgtest.Server {
	t.Helper()
	s, err := pgtest.Start(args...)
	check(t, err)
	t.Cleanup(s.Close)
	return s
}

func startStandby(t *testing.T, primary *pgtest.Server) *pgtest.Server {
	t.Helper()
	s, err := pgtest.StartStandby(primary)
	check(t, err)
	t.Cleanup(s.Close)
	return s
}

func startPooler(t *testing.T, s *pgtest.Server) *pgtest.Pooler {
	t.Helper()
	p, err := s.StartPooler()
	check(t, err)
	t.Cleanup(p.Close)
	return p
}

func startRelay(t *testing.T, s *pgtest.Server) *testserver.Relay {
	t.Helper()
	r, err := testserver.NewRelay(s.Addr())
	check(t, err)
	t.Cleanup(r.Close)
	return r
}

func urlFor(user, hosts string) string { return "postgres://" + user + "@" + hosts + "/postgres" }

func connect(t *testing.T, url string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url)
	check(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// execute runs statements on a connection that stays open until the end of the test.
func execute(t *testing.T, url string, statements ...string) {
	t.Helper()
	conn := connect(t, url)
	for _, statement := range statements {
		if _, err := conn.Exec(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
}

// awaitSQL waits until "SELECT condition" returns true.
func awaitSQL(t *testing.T, url, condition string) {
	t.Helper()
	conn := connect(t, url)
	eventually(t, condition, func() (ok bool) {
		check(t, conn.QueryRow(t.Context(), "SELECT "+condition).Scan(&ok))
		return ok
	})
}

func awaitSessionWaiters(t *testing.T, s *pgtest.Server, n int) {
	t.Helper()
	awaitSQL(t, s.URL(), fmt.Sprintf("count(*) = %d FROM pg_locks WHERE objsubid = 1 AND NOT granted", n))
}

func awaitListeners(t *testing.T, s *pgtest.Server, n int) {
	t.Helper()
	awaitSQL(t, s.URL(), fmt.Sprintf("count(*) >= %d FROM pg_stat_activity WHERE query ~ '^(LISTEN|show)'", n))
}

func openStore(t *testing.T, url string) driver.Store {
	t.Helper()
	store, err := pglock.OpenStore(t.Context(), url)
	check(t, err)
	t.Cleanup(func() { _ = store.Close() })
	return store
}

// newRequest returns a request whose TTL is too long for expiry or periodic refreshes to affect a test.
func newRequest(name string) *driver.Request {
	return &driver.Request{Name: name, Owner: driver.NewOwner(), TTL: time.Hour, Limit: 1}
}

// startWaiter waits for a lock in the background, retrying outages. The returned function blocks until the grant.
func startWaiter(t *testing.T, store driver.Store, r *driver.Request) (await func() *driver.Hold) {
	var h *driver.Hold
	waiting := *r
	waiting.Wait = true
	done := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), testserver.WaitTimeout)
		defer cancel()
		for {
			var err error
			h, err = store.Acquire(ctx, &waiting)
			if !errors.Is(err, driver.ErrUnavailable) || !driver.SleepJitter(ctx, 200*time.Millisecond) {
				done <- err
				return
			}
		}
	}()
	return func() *driver.Hold {
		t.Helper()
		check(t, <-done)
		return h
	}
}

func acquire(t *testing.T, store driver.Store, name string) *driver.Hold {
	t.Helper()
	return startWaiter(t, store, newRequest(name))()
}

// renew returns the first definite result of renewing h.
func renew(t *testing.T, store driver.Store, h *driver.Hold) (err error) {
	t.Helper()
	eventually(t, "a response to a renewal", func() bool {
		err = store.Renew(t.Context(), []*driver.Hold{h})[0]
		return !errors.Is(err, driver.ErrUnavailable)
	})
	return err
}

func wantHeld(t *testing.T, store driver.Store, name string) {
	t.Helper()
	if _, err := store.Acquire(t.Context(), newRequest(name)); !errors.Is(err, driver.ErrHeld) {
		t.Errorf("Acquire(%q) = %v, want ErrHeld", name, err)
	}
}

// wantError checks that err mentions want and does not reveal a password.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
		t.Errorf("got error %v, want %q and no password", err, want)
	}
}

// wantRejected checks that opening url fails with a permanent error that mentions want.
func wantRejected(t *testing.T, url, want string) {
	t.Helper()
	_, err := pglock.OpenStore(t.Context(), url)
	wantError(t, err, want)
	if errors.Is(err, driver.ErrUnavailable) {
		t.Errorf("OpenStore(%q) = %v, want a permanent error", url, err)
	}
}

func wantWarning(t *testing.T, store driver.Store, want string) {
	t.Helper()
	if warnings := store.Info().Warnings; !strings.Contains(strings.Join(warnings, "\n"), want) {
		t.Errorf("warnings = %q, want one about %q", warnings, want)
	}
}
