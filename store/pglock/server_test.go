package pglock_test

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/testserver/pgtest"
	"github.com/holdfast-go/holdfast/store/pglock"
)

func open(t *testing.T, url string) *holdfast.Client {
	t.Helper()
	locks, err := pglock.Open(t.Context(), url, &holdfast.Options{TTL: 3 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = locks.Close() })
	return locks
}

func acquire(t *testing.T, c *holdfast.Client, name string) *holdfast.Lease {
	t.Helper()
	lease, err := c.Acquire(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return lease
}

// admin gives what runs a statement as the superuser.
func admin(t *testing.T, s *pgtest.Server) func(sql string) {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), s.URL()+"?pool_max_conns=2")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return func(sql string) {
		t.Helper()
		if _, err := pool.Exec(t.Context(), sql); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}
}

func until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	if err := testserver.WaitFor(what, ok); err != nil {
		t.Fatal(err)
	}
}

// refuses tests for an error that tells what is wrong, and nothing secret.
func refuses(t *testing.T, url, want string) {
	t.Helper()
	_, err := pglock.OpenStore(t.Context(), url)
	if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
		t.Errorf("%s: %v, want %s", url, err, want)
	}
}

// Two connections to the server are enough for the whole suite, and waiters get on without notifications.
func TestSuitePooler(t *testing.T) {
	p, err := start(t).StartPooler()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	refuses(t, p.URL()+"?mode=session", "pooler")
	if w := open(t, p.URL()).Info().Warnings; len(w) != 1 || !strings.Contains(w[0], "pooler") {
		t.Errorf("warnings %q", w)
	}
	drivertest.Run(t, drivertest.Server{URL: p.URL()})
}

func TestOpenRefuses(t *testing.T) {
	t.Parallel()
	s := start(t)
	standby, err := pgtest.StartStandby(s)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(standby.Close)
	do := admin(t, s)
	do("CREATE ROLE guest LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC")
	do("CREATE DATABASE looks")
	do("ALTER DATABASE looks SET default_transaction_read_only = on")
	addr := testserver.Addr(s.Port)
	for url, want := range map[string]string{
		standby.URL():                                 "this is a standby",
		standby.URL() + "?mode=session":               "this is a standby",
		"postgres://guest@" + addr + "/postgres":      "administrator must make the table",
		"postgres://postgres@" + addr + "/none":       `database "none" does not exist`,
		"postgres://postgres@" + addr + "/looks":      "default_transaction_read_only",
		"postgres://a:secret@" + addr + "?mode=x&y=1": `mode must be lease or session; unknown parameter "y"`,
		"postgres://" + addr + "?sslmode=require":     "tls=true",
		"postgres://127.0.0.1:1":                      "refused",
		"postgres://" + addr + "?max_conns=1":         "max_conns must be",
		"postgres://postgres@" + addr + "?tls=true":   "TLS",
	} {
		refuses(t, url, want)
	}
	both := strings.Replace(s.URL(), addr, testserver.Addr(standby.Port)+","+addr, 1)
	if w := open(t, both).Info().Warnings; len(w) != 1 || !strings.Contains(w[0], "failover") {
		t.Errorf("warnings of a server with a replica: %q", w)
	}
	do(pglock.Schema)
	do("GRANT SELECT, INSERT, UPDATE, DELETE ON holdfast_locks TO guest")
	do("GRANT USAGE ON SEQUENCE holdfast_tokens TO guest")
	for _, mode := range []string{"lease", "session"} {
		acquire(t, open(t, "postgres://guest@"+addr+"/postgres?mode="+mode), "job")
	}
}

// An operator ends all connections under a holder and a waiter.
func TestTerminated(t *testing.T) {
	t.Parallel()
	s := start(t)
	do := admin(t, s)
	for _, mode := range []string{"lease", "session"} {
		a, b := open(t, s.URL()+"?mode="+mode), open(t, s.URL()+"?mode="+mode)
		lease := acquire(t, a, mode)
		next := make(chan *holdfast.Lease)
		go func() {
			l, err := b.Acquire(t.Context(), mode)
			if err != nil {
				t.Error(err)
			}
			next <- l
		}()
		do("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND usename IS NOT NULL")
		var err error
		until(t, "an answer", func() bool {
			err = lease.Renew(t.Context())
			return !errors.Is(err, driver.ErrUnavailable)
		})
		if lost := errors.Is(err, driver.ErrLost); lost != (mode == "session") {
			t.Errorf("%s: renewal after the connections were ended: %v", mode, err)
		}
		_ = lease.Release()
		if l := <-next; l != nil && l.Token() <= lease.Token() {
			t.Errorf("token %d after %d", l.Token(), lease.Token())
		}
	}
}

// A release wakes the next waiter, whatever the owners are. By itself that asks after a third of the TTL.
func TestWaitersAreNotified(t *testing.T) {
	t.Parallel()
	store, err := pglock.OpenStore(t.Context(), start(t).URL())
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	acquired := make(chan *driver.Hold)
	var held *driver.Hold
	for range 4 {
		go func() {
			r := &driver.Request{Name: "job", Owner: (rand.Text() + rand.Text())[:32], TTL: time.Hour, Wait: true}
			h, err := store.Acquire(t.Context(), r)
			if err != nil {
				t.Error(err)
			}
			acquired <- h
		}()
		if held != nil {
			until(t, "the next one waits", func() bool {
				for r := range store.List(t.Context(), "job", true) {
					return len(r.Waiters) == 1
				}
				return false
			})
			if err := store.Release(t.Context(), held, 0); err != nil {
				t.Fatal(err)
			}
		}
		select {
		case held = <-acquired:
		case <-time.After(time.Minute):
			t.Fatal("a waiter was not notified")
		}
	}
}

// The settings of a strict owner harm nobody, nor does a pool that the program has used up.
func TestSettings(t *testing.T) {
	t.Parallel()
	s := start(t, "-c", "default_transaction_isolation=serializable", "-c", "statement_timeout=300",
		"-c", "lock_timeout=100", "-c", "idle_session_timeout=300")
	pool, err := pgxpool.New(t.Context(), s.URL()+"?pool_max_conns=1&default_query_exec_mode=simple_protocol")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	used, err := pool.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer used.Release()
	for _, mode := range []pglock.Mode{pglock.Lease, pglock.Session} {
		store, err := pglock.New(t.Context(), pool, mode)
		if err != nil {
			t.Fatal(err)
		}
		locks, err := holdfast.New(store, &holdfast.Options{TTL: 3 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		other := open(t, s.URL()+"?mode="+string(mode))
		lease := acquire(t, other, "job")
		done := make(chan error)
		for name := range strings.FieldsSeq("job a b c d e f g h i j k") {
			go func() {
				for range 20 {
					if err := locks.Do(t.Context(), name, func(context.Context) error { return nil }); err != nil {
						t.Error(name, err)
					}
				}
				done <- nil
			}()
		}
		for range 11 {
			<-done
		}
		driver.SleepJitter(t.Context(), time.Second) // longer than any of those limits
		if err := errors.Join(lease.Release(), <-done, locks.Close()); err != nil {
			t.Error(mode, err)
		}
	}
}

// Who has more locks than connections is told what to change.
func TestSessionLimits(t *testing.T) {
	t.Parallel()
	a := open(t, start(t).URL()+"?mode=session&max_conns=2")
	acquire(t, a, "x")
	acquire(t, a, "y")
	if _, err := a.Acquire(t.Context(), "z"); err == nil || !strings.Contains(err.Error(), "max_conns") {
		t.Errorf("a lock too many: %v", err)
	}
	if _, err := a.Acquire(t.Context(), "z", holdfast.Limit(2)); !errors.Is(err, driver.ErrUnsupported) {
		t.Errorf("a semaphore: %v", err)
	}
}

func TestTLSAndPassword(t *testing.T) {
	t.Parallel()
	s := start(t)
	ca, err := certtest.New(t.TempDir(), "server")
	if err != nil {
		t.Fatal(err)
	}
	do := admin(t, s)
	write := func(name, text string) { // as the server's user, who must own the key
		do("COPY (SELECT unnest(string_to_array('" + text + "', E'\n'))) TO PROGRAM 'umask 077; cat >" + name + "'")
	}
	for _, name := range []string{"server.crt", "server.key"} {
		text, err := os.ReadFile(ca.File(name))
		if err != nil {
			t.Fatal(err)
		}
		write(name, string(text))
	}
	do("CREATE ROLE locker SUPERUSER LOGIN PASSWORD 'p@ss secret'")
	write("pg_hba.conf", "hostssl all locker all scram-sha-256\nhost all postgres all trust")
	do("ALTER SYSTEM SET ssl = on")
	do("SELECT pg_reload_conf()")
	addr := "@" + testserver.Addr(s.Port) + "/postgres"
	url := "postgres://locker:p%40ss%20secret" + addr + "?tls=true&ca=" + ca.File("ca.crt")
	until(t, "TLS", func() bool {
		store, err := pglock.OpenStore(t.Context(), url)
		if err == nil {
			err = store.Close()
		}
		return err == nil || !strings.Contains(err.Error(), "refused TLS")
	})
	acquire(t, open(t, url+"&mode=session"), "job")
	refuses(t, "postgres://locker:secret"+addr+"?tls=true&ca="+ca.File("ca.crt"), "password authentication failed")
	refuses(t, "postgres://locker:secret"+addr, "no pg_hba.conf entry")
	refuses(t, "postgres://locker:secret"+addr+"?tls=true", "certificate")
}
