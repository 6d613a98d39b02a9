//go:build integration

package once_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/once"
	holdfastd "github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/sqlrow"
	"github.com/holdfast-go/holdfast/store/daemonlock"
	"github.com/holdfast-go/holdfast/store/fallback"
	"github.com/holdfast-go/holdfast/store/memlock"
	"github.com/holdfast-go/holdfast/store/mysqllock"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// shell returns a function that runs scripts in one directory. The database's tools connect to a's server, and $db is
// the name of a's database.
func (a *app) shell(t *testing.T) func(script string, args ...string) {
	dir := t.TempDir()
	host, port, err := net.SplitHostPort(a.server.Addr())
	must(t, err)
	bin, err := pgtest.BinDir()
	must(t, err)
	env := append(os.Environ(), "db="+path.Base(a.url), "PATH="+bin+":"+os.Getenv("PATH"),
		"PGHOST="+host, "PGPORT="+port, "PGUSER=postgres", "login=--no-defaults -uroot -h"+host+" -P"+port)
	const functions = `mysql() { mariadb $login "$@"; }; mysqldump() { mariadb-dump $login "$@"; }; `
	return func(script string, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sh", append([]string{"-ec", functions + script, "sh"}, args...)...)
		cmd.Dir = dir
		cmd.Env = env
		if output, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, output)
		}
	}
}

func (a *app) openStore(t *testing.T) driver.Store {
	open := mysqllock.OpenStore
	if a.isPostgres() {
		open = pglock.OpenStore
	}
	store, err := open(t.Context(), a.url)
	must(t, err)
	return store
}

// startDaemon starts a daemon on a's database, and returns a client of it and a function that requests /healthz.
func (a *app) startDaemon(t *testing.T) (_ *once.Runner, health func() string) {
	daemon, err := holdfastd.New(a.openStore(t), &holdfastd.Options{Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	listener := httptest.NewServer(daemon.Handler())
	t.Cleanup(listener.Close)
	t.Cleanup(func() { daemon.Close() })
	locks, err := daemonlock.Open(t.Context(), "holdfast://"+listener.Listener.Addr().String(), nil)
	must(t, err)
	t.Cleanup(func() { locks.Close() })
	results, err := once.ResultsOf(t.Context(), locks.Store())
	must(t, err)
	return &once.Runner{Locks: locks, Results: results}, func() string {
		w := httptest.NewRecorder()
		daemon.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost/healthz", nil))
		return fmt.Sprint(w.Code, " ", w.Body)
	}
}

// keepBusy acquires and releases a lock until stop is called. No acquire may fail.
func keepBusy(t *testing.T, locks *holdfast.Client, name string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var busy sync.WaitGroup
	busy.Go(func() {
		for {
			lease, err := locks.Acquire(ctx, name)
			if err != nil {
				if ctx.Err() == nil {
					t.Errorf("a waiter gave up: %v", err)
				}
				return
			}
			_ = lease.Release() // the lock may have vanished with its table
		}
	})
	stop = func() {
		cancel()
		busy.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// wantRemedy checks that err is a refusal that says how to get the tables back.
func wantRemedy(t *testing.T, op string, err error) {
	t.Helper()
	if !errors.Is(err, holdfast.ErrRefused) || !strings.Contains(err.Error(), "holdfast schema") {
		t.Errorf("%s = %v, want ErrRefused with the remedy", op, err)
	}
}

func tryLock(t *testing.T, store driver.Store) error {
	r := &driver.Request{Name: rand.Text(), Owner: driver.NewOwner(), TTL: driver.DefaultTTL, Limit: 1}
	_, err := store.Acquire(t.Context(), r)
	return err
}

func runOnce(t *testing.T, r *once.Runner, key, result string) string {
	t.Helper()
	work := func(context.Context) (string, error) { return result, nil }
	stored, err := once.Do(t.Context(), r, key, work, holdfast.Wait(testserver.WaitTimeout))
	must(t, err)
	return stored
}

func TestRestoreIntoNewDatabase(t *testing.T) {
	forServers(t, func(t *testing.T, a *app) {
		dump := "mysqldump $db >dump" // which omits the procedure
		drop := `mysql -e "DROP DATABASE $db"`
		create := `mysql -e "CREATE DATABASE $db"`
		restore := "mysql $db <dump"
		if a.isPostgres() {
			dump = "pg_dump -Fc -f dump $db"
			drop = "dropdb --force $db"
			create = "createdb $db"
			restore = "pg_restore --single-transaction -d $db dump"
		}
		ctx, cancel := context.WithTimeout(t.Context(), testserver.WaitTimeout)
		defer cancel()
		run := a.shell(t)
		viaDaemon, health := a.startDaemon(t)
		withFallback := fallback.New(a.openStore(t), memlock.New())
		defer withFallback.Close()
		a.exec(t, "CREATE TABLE orders AS SELECT 1 AS id")
		runOnce(t, viaDaemon, "old", "original")
		run(dump)

		before, err := a.Locks.Acquire(ctx, holdfast.LeaderPrefix+"main")
		must(t, err)
		elected := make(chan error, 1)
		go func() { elected <- viaDaemon.Locks.Lead(ctx, "main", func(context.Context) error { return nil }) }()
		keepBusy(t, a.Locks, "busy")

		for _, step := range []string{drop, create} {
			run(step)
			wantRemedy(t, step+": Acquire with a fallback", tryLock(t, withFallback))
			storetest.WaitFor(t, "the result store to reconnect", func() bool {
				_, err = a.Results.Load(ctx, "key")
				return !holdfast.IsOutage(err)
			})
			wantRemedy(t, step+": Load", err)
		}
		wantRemedy(t, "Acquire through the daemon", tryLock(t, viaDaemon.Locks.Store()))
		storetest.WaitFor(t, "the daemon to be unhealthy", func() bool { return strings.HasPrefix(health(), "503") })
		if got := health(); !strings.Contains(got, "holdfast schema") || !strings.Contains(got, `"code":"refused"`) {
			t.Errorf("/healthz = %s, want a refusal with the remedy", got)
		}
		run(restore)

		must(t, <-elected)
		after, err := viaDaemon.Locks.Acquire(ctx, holdfast.LeaderPrefix+"main")
		must(t, err)
		if after.Token() <= before.Token() {
			t.Errorf("got token %d after %d", after.Token(), before.Token())
		}
		for _, runner := range []*once.Runner{&a.Runner, viaDaemon} {
			runOnce(t, runner, rand.Text(), "new")
			if got := runOnce(t, runner, "old", "repeated"); got != "original" {
				t.Errorf("the restored result is %q", got)
			}
		}
		storetest.WaitFor(t, "the daemon to be healthy", func() bool { return strings.HasPrefix(health(), "200") })
		newApp(t, a.url).wantInt(t, "SELECT COUNT(*) FROM orders", 1)
	}, "MariaDB", "PostgreSQL")
}

// A dump without DROP TABLE stands for a restore in which a client creates each table, and writes each row, first.
func TestDocumentedFilterLetsRestorePassExistingTables(t *testing.T) {
	page, err := os.ReadFile("../../docs/stores/mysql-backups.md")
	must(t, err)
	filter := regexp.MustCompile(`(?s)LC_ALL=C sed .*? shop\.sql`).FindString(string(page))
	forServers(t, func(t *testing.T, a *app) {
		run := a.shell(t)
		runOnce(t, &a.Runner, "old", "original")
		a.exec(t, "CREATE TABLE orders AS SELECT 1 AS id")
		run("mysqldump --routines --skip-add-drop-table $db >shop.sql")
		a.exec(t, "DROP TABLE orders")

		run("if mysql $db <shop.sql; then exit 1; fi")
		run(filter + " | mysql $db")
		a.wantInt(t, "SELECT COUNT(*) FROM orders", 1)
		if got := runOnce(t, &a.Runner, "old", "repeated"); got != "original" {
			t.Errorf("the restored result is %q", got)
		}
	}, "MariaDB")
}

func TestDocumentedOptimisticUpdateAppliesOnce(t *testing.T) {
	page, err := os.ReadFile("../../docs/guides/preventing-overselling.md")
	must(t, err)
	update := regexp.MustCompile(`UPDATE products .* version = 7`).FindString(string(page))
	forEachDatabase(t, func(t *testing.T, a *app) {
		a.exec(t, "CREATE TABLE products AS SELECT 'book' AS sku, 5 AS stock, 7 AS version")
		a.exec(t, update)
		a.exec(t, update)
		a.wantInt(t, "SELECT version FROM products WHERE stock = 4", 8)
	})
}

// Every job registry and every audit record asks the lock store for its result store again.
func TestResultTableIsNotRecreated(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, a *app) {
		ctx := t.Context()
		a.exec(t, "DROP TABLE holdfast_once")
		results, err := once.ResultsOf(ctx, a.Locks.Store())
		must(t, err)
		_, err = results.Load(ctx, "key")
		wantRemedy(t, "Load", err)
		_, err = results.CompareAndSwap(ctx, "key", "", "value", time.Hour)
		wantRemedy(t, "CompareAndSwap", err)
		err = sqlrow.Tx(ctx, a.db, nil, func(tx *sql.Tx) error {
			_, err := once.Tx(ctx, &a.Runner, a.conn(tx), "key", func(context.Context) (int, error) { return 1, nil })
			return err
		})
		wantRemedy(t, "Tx", err)

		if a.isPostgres() {
			script, err := pglock.Script(a.url)
			must(t, err)
			a.exec(t, script)
		} else {
			a.shell(t)(`printf %s "$1" | mysql $db`, mysqllock.Script("mysql://"))
		}
		runOnce(t, &a.Runner, "key", "value")
	})
}
