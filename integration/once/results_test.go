//go:build integration

package once_test

import (
	"context"
	"database/sql"
	"fmt"
	"math"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/once/oncetest"
	"github.com/holdfast-go/holdfast/sqlrow"
)

func TestResultStore(t *testing.T) {
	forEachServer(t, func(t *testing.T, a *app) {
		oncetest.Run(t, func(t *testing.T) once.ResultStore { return newApp(t, a.url).Results })
		if a.db != nil {
			storetest.WantLimitedSteps(t, a.Results)
		}
	})
}

func TestResultStoreBehindPooler(t *testing.T) {
	forServers(t, func(t *testing.T, a *app) {
		pooler, err := a.server.(*pgtest.Server).StartPooler()
		must(t, err)
		t.Cleanup(pooler.Close)
		a.exec(t, "DROP SCHEMA holdfast CASCADE", "CREATE SCHEMA conformance") // a client creates no second store
		url := strings.Replace(a.url, a.server.Addr(), pooler.Addr(), 1) + "?schema=conformance"
		oncetest.Run(t, func(t *testing.T) once.ResultStore { return newApp(t, url).Results })
	}, "PostgreSQL")
}

func TestResultStoreWithUnusualSettings(t *testing.T) {
	forServers(t, func(t *testing.T, a *app) {
		oncetest.Run(t, func(t *testing.T) once.ResultStore {
			db, err := sql.Open("mysql", a.dsn+"?autocommit=0&clientFoundRows=true&interpolateParams=true&charset=latin1")
			must(t, err)
			t.Cleanup(func() { db.Close() })
			results, err := once.NewSQLStore(t.Context(), db)
			must(t, err)
			return results
		})
	}, "MariaDB")
}

func TestResultTableHasVersion(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, a *app) {
		statement := "ALTER TABLE holdfast_once COMMENT = '%s'"
		if strings.HasPrefix(a.url, "postgres") {
			statement = "COMMENT ON TABLE holdfast_once IS '%s'"
		}
		a.exec(t, fmt.Sprintf(statement, "")) // as created before there were versions
		_, err := once.NewSQLStore(t.Context(), a.db)
		must(t, err)

		a.exec(t, fmt.Sprintf(statement, "holdfast schema version 2"))
		_, err = once.NewSQLStore(t.Context(), a.db)
		wantError(t, err, holdfast.ErrUnsupported)
	})
}

func TestUserWhoCannotCreateTheTableIsToldHow(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, a *app) {
		a.exec(t, "DROP TABLE holdfast_once", "CREATE USER guest")
		_, address, _ := strings.Cut(a.dsn, "@")
		dsn := "guest@" + address
		if a.isPostgres() {
			a.exec(t, "REVOKE CREATE ON SCHEMA public FROM PUBLIC")
			dsn = "postgres://" + dsn
		} else {
			a.exec(t, "GRANT SELECT ON * TO guest")
		}
		db, err := sql.Open(a.driver, dsn)
		must(t, err)
		defer db.Close()
		_, err = once.NewSQLStore(t.Context(), db)
		if text := fmt.Sprint(err); strings.Contains(text, "CREATE TABLE") || !strings.Contains(text, "holdfast schema") {
			t.Errorf("NewSQLStore = %v, want the name of the command that prints the script, and not the script", err)
		}
	})
}

// The grants in a lock store's errors do not cover this table, which may not exist yet.
func TestUserWhoCannotReadTheTableIsToldHow(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, a *app) {
		a.exec(t, "CREATE USER stranger", "CREATE TABLE other (id INT)", "GRANT SELECT ON other TO stranger")
		_, address, _ := strings.Cut(a.dsn, "@")
		dsn := "stranger@" + address
		if a.isPostgres() {
			dsn = "postgres://" + dsn
		}
		db, err := sql.Open(a.driver, dsn)
		must(t, err)
		defer db.Close()
		_, err = once.NewSQLStore(t.Context(), db)
		if !strings.Contains(fmt.Sprint(err), "holdfast schema") {
			t.Errorf("NewSQLStore = %v, want the name of the command that prints the grants", err)
		}
	})
}

func TestExpiredRowsAreDeleted(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, a *app) {
		a.exec(t, "INSERT INTO holdfast_once VALUES ('a', 'x', 0), ('it''s', 'x', 0)")
		writes := 0
		for ; writes < 5000 && a.queryInt(t, "SELECT MIN(expires_at) FROM holdfast_once") == 0; writes++ {
			_, err := a.Results.CompareAndSwap(t.Context(), strconv.Itoa(writes), "", "x", time.Hour)
			must(t, err)
		}
		a.wantInt(t, "SELECT COUNT(*) FROM holdfast_once", writes)
	})
}

// When a sweep names a large share of a table's rows, MySQL prefers to scan the table. It would lock every row on its
// way, and keep those locks while it waits for the open transaction.
func TestSweepDoesNotWaitForOpenTransaction(t *testing.T) {
	forServers(t, func(t *testing.T, a *app) {
		sweepBesideTransaction(t, a, 1000) // small enough for MariaDB to scan
		sweepBesideTransaction(t, a, 500)  // and for MySQL
	}, "MySQL", "MariaDB")
}

// sweepBesideTransaction fills the table with rows of which half have expired, and waits inside a transaction until
// other calls have deleted those.
func sweepBesideTransaction(t *testing.T, a *app, size int) {
	t.Helper()
	rows := make([]string, size)
	for i := range rows {
		expiresAt := i % 2 * math.MaxInt32
		rows[i] = fmt.Sprintf("('once/%04d', 'x', %d)", i, expiresAt)
	}
	a.exec(t, "TRUNCATE holdfast_once", "INSERT INTO holdfast_once VALUES "+strings.Join(rows, ", "),
		"ANALYZE TABLE holdfast_once")

	sweptAll := func() bool {
		for range 50 { // any write may sweep, even one that changes nothing
			_, err := a.Results.CompareAndSwap(t.Context(), "once/0001", "other", "x", time.Hour)
			must(t, err)
		}
		return a.queryInt(t, "SELECT COUNT(*) FROM holdfast_once WHERE expires_at = 0") == 0
	}
	must(t, a.transact(t.Context(), func(tx sqlrow.Conn) error {
		_, err := once.Tx(t.Context(), &a.Runner, tx, "open", func(context.Context) (any, error) {
			return nil, testserver.WaitFor("the expired rows to be deleted", sweptAll)
		})
		return err
	}))
}

func TestResultSurvivesServerRestart(t *testing.T) {
	forEachServer(t, func(t *testing.T, a *app) {
		runs := 0
		for range 2 {
			result, err := once.Do(t.Context(), &a.Runner, "k", func(context.Context) (int, error) {
				runs++
				return runs, a.server.Restart()
			})
			if result != 1 || err != nil {
				t.Errorf("Do = %d, %v; want 1", result, err)
			}
		}
	})
}

// In a switchover, the old primary becomes read-only and the address moves, but existing connections stay open.
func TestResultStoreFollowsSwitchover(t *testing.T) {
	forEachServer(t, func(t *testing.T, a *app) {
		ctx := t.Context()
		key := fmt.Sprint("switchover/", databaseCount.Add(1))
		_, err := newApp(t, a.server.URL()).Results.CompareAndSwap(ctx, key, "", "current", time.Hour)
		must(t, err)

		old, err := serverStarters[filepath.Base(t.Name())]()
		must(t, err)
		t.Cleanup(old.Close)
		relay := storetest.NewRelay(t, old.Addr())
		client := newApp(t, strings.Replace(old.URL(), old.Addr(), relay.Addr(), 1))
		_, err = client.Results.CompareAndSwap(ctx, key, "", "stale", time.Hour)
		must(t, err)
		if client.db != nil {
			client.exec(t, "INSERT INTO holdfast_once VALUES ('expired', 'stale', 0)")
		}

		switch old := old.(type) {
		case *redistest.Server:
			_, err = old.Do("REPLICAOF", "127.0.0.1", "1")
			must(t, err)
		case *pgtest.Server:
			must(t, old.Demote())
			storetest.WaitFor(t, "the standby", func() bool { return client.db.Ping() == nil })
			if client.transact(ctx, func(tx sqlrow.Conn) error { return sqlrow.Lock(ctx, tx, "k") }) == nil {
				t.Error("sqlrow.Lock succeeded on a standby")
			}
			_, err = once.NewSQLStore(ctx, client.db)
			wantError(t, err, holdfast.ErrUnavailable)
		default:
			client.exec(t, "SET GLOBAL read_only = 1")
		}
		for _, expected := range []string{"stale", "current"} {
			_, err = client.Results.Load(ctx, key)
			wantError(t, err, holdfast.ErrUnavailable)
			_, err = client.Results.CompareAndSwap(ctx, key, expected, "lost", time.Hour)
			wantError(t, err, holdfast.ErrUnavailable)
			_, err = client.Results.CompareAndDelete(ctx, key, expected)
			wantError(t, err, holdfast.ErrUnavailable)
		}
		for _, freeKey := range []string{"expired", "new"} {
			_, err = client.Results.CompareAndSwap(ctx, freeKey, "", "lost", time.Hour)
			wantError(t, err, holdfast.ErrUnavailable)
		}
		if client.db != nil { // MySQL would have let this user write
			client.wantInt(t, "SELECT COUNT(*) FROM holdfast_once", 2)
			client.wantInt(t, "SELECT COUNT(*) FROM holdfast_once WHERE data = 'stale'", 2)
		}

		relay.SetTarget(a.server.Addr())
		storetest.WaitFor(t, "the new primary", func() bool {
			value, _ := client.Results.Load(ctx, key)
			return value == "current"
		})
	})
}

func TestResultSurvivesDeadIdleConnections(t *testing.T) {
	tier.Slow(t)
	names := []string{"MariaDB", "PostgreSQL"}
	if tier.IsLong() {
		names = append(names, "MySQL", "Redis")
	}
	forServers(t, func(t *testing.T, a *app) {
		// Each case is idle for 10 seconds, so they do not wait for each other.
		var wg sync.WaitGroup
		defer wg.Wait()
		run := func(name, query string, open func(*testing.T, *app) once.ResultStore) {
			wg.Go(func() {
				t.Run(name, func(t *testing.T) {
					relay := storetest.NewRelay(t, a.server.Addr())
					client := newApp(t, strings.Replace(a.url, a.server.Addr(), relay.Addr(), 1)+query)
					storetest.WantResultDespiteDeadConnections(t, open(t, client), relay)
				})
			})
		}
		ofLocks := func(_ *testing.T, client *app) once.ResultStore { return client.Results }
		run("ResultsOf", "", ofLocks)
		if a.driver == "mysql" {
			run("SessionMode", "?mode=session", ofLocks)
		}
		if a.db != nil {
			run("NewSQLStore", "", func(t *testing.T, client *app) once.ResultStore {
				results, err := once.NewSQLStore(t.Context(), client.db)
				must(t, err)
				return results
			})
		}
	}, names...)
}
