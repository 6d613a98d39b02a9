//go:build integration

package pglock_test

import (
	"sync"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/pglock"
)

const emptyDatabase = "DROP SCHEMA IF EXISTS public, holdfast, tenant CASCADE; " +
	"CREATE SCHEMA public; CREATE SCHEMA tenant"

// createStore does what an administrator does to get a store in the schema of url, beside any others.
func createStore(t *testing.T, s *pgtest.Server, url string) {
	t.Helper()
	script, err := pglock.Script(url)
	must(t, err)
	execute(t, s.URL()+defaultPath, script)
}

func wantOneStore(t *testing.T, s *pgtest.Server) {
	t.Helper()
	var schemas []string
	const query = "SELECT array_agg(DISTINCT schemaname) FROM pg_tables WHERE tablename LIKE 'holdfast%'"
	must(t, connect(t, s.URL()).QueryRow(t.Context(), query).Scan(&schemas))
	if len(schemas) != 1 {
		t.Errorf("the schemas %q have tables, want one", schemas)
	}
}

func TestClientCreatesNoSecondStore(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	for _, tt := range []struct {
		first, second string
		shares        bool
	}{
		{"", "?schema=public", false},
		{"", "?currentSchema=public", false},
		{"", "?search_path=tenant", false},
		{"", "?options=-csearch_path%3Dtenant", false},
		{"", "?search_path=public", true},
		{"", "?schema=holdfast", true},
		{"?schema=public", "", true},
		{"?schema=public", "?schema=holdfast", false},
		{"?schema=public", "?schema=tenant", false},
		{"?search_path=tenant", "", true},
		{"?search_path=tenant", "?search_path=public", false},
	} {
		t.Run(tt.first+","+tt.second, func(t *testing.T) {
			execute(t, s.URL(), emptyDatabase)
			acquire(t, openStore(t, s.URL()+tt.first), "job")
			if tt.shares {
				wantHeld(t, openStore(t, s.URL()+tt.second), "job")
				return
			}
			for _, o := range []callinfo.OpenOptions{{}, {InspectOnly: true}} {
				_, err := pglock.OpenStore(callinfo.WithOpenOptions(t.Context(), o), s.URL()+tt.second)
				storetest.WantErrorText(t, err, driver.ErrInvalid, "second store")
				wantError(t, err, "holdfast schema")
			}
			wantOneStore(t, s)
		})
	}
}

func TestAdministratorCreatesSecondStore(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	execute(t, s.URL(), emptyDatabase)
	wantResult(t, openRunner(t, s.URL()), "key", "first", "first")

	script, err := pglock.Script(s.URL())
	must(t, err)
	_, err = connect(t, s.URL()+"?search_path=tenant").Exec(t.Context(), script)
	wantError(t, err, "second store")
	wantOneStore(t, s)

	createStore(t, s, s.URL()+"?schema=tenant")
	execute(t, s.URL(), "DROP TABLE tenant.holdfast_once") // as in a store that has had no results so far
	wantResult(t, openRunner(t, s.URL()+"?schema=tenant"), "key", "second", "second")
	wantResult(t, openRunner(t, s.URL()+"?search_path=tenant"), "key", "again", "second")
	wantResult(t, openRunner(t, s.URL()), "key", "again", "first")
}

func TestClientsThatStartTogetherCreateOneStore(t *testing.T) {
	t.Parallel()
	s := startServer(t, "-c", "default_transaction_isolation=serializable")
	for range 3 {
		execute(t, s.URL(), emptyDatabase)
		var clients sync.WaitGroup
		for _, query := range []string{"", "?schema=public", "?schema=holdfast", "?search_path=tenant"} {
			clients.Go(func() {
				if store, err := pglock.OpenStore(t.Context(), s.URL()+query); err != nil {
					storetest.WantError(t, "OpenStore", err, driver.ErrInvalid)
				} else {
					_, _ = once.ResultsOf(t.Context(), store)
					_ = store.Close()
				}
			})
		}
		for _, query := range []string{"", "?search_path=tenant"} {
			db := openDB(t, s.URL()+query)
			clients.Go(func() { _, _ = once.NewSQLStore(t.Context(), db) })
		}
		clients.Wait()
		for _, table := range []string{"holdfast_locks", "holdfast_once"} {
			awaitSQL(t, s.URL(), "count(*) = 1 FROM pg_tables WHERE tablename = '"+table+"'")
		}
	}
}

func TestSearchPathLeftOnPooledConnectionIsIgnored(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	pooler := startPooler(t, s, "default_pool_size = 1")
	execute(t, s.URL(), emptyDatabase)
	execute(t, pooler.URL()+simpleProtocol, "SET search_path TO tenant")

	runner := openRunner(t, pooler.URL())
	acquire(t, runner.Locks.Store(), "job")
	wantResult(t, runner, "key", "first", "first")
	wantHeld(t, openStore(t, s.URL()+"?schema=holdfast"), "job")
	wantHeld(t, openStore(t, pooler.URL()), "job")
	_, err := once.NewSQLStore(t.Context(), openDB(t, pooler.URL()+simpleProtocol))
	storetest.WantErrorText(t, err, driver.ErrInvalid, "second store")
	wantOneStore(t, s)

	createStore(t, s, s.URL()+"?schema=tenant")
	wantHeld(t, openStore(t, pooler.URL()), "job")
	wantResult(t, openRunner(t, pooler.URL()), "key", "again", "first")
	awaitSQL(t, pooler.URL()+simpleProtocol, "current_schema() = 'tenant'")
}

func TestApplicationsResultsJoinTheStore(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	ofApplication := func(locks *once.Runner, query string) *once.Runner {
		t.Helper()
		results, err := once.NewSQLStore(t.Context(), openDB(t, s.URL()+query))
		must(t, err)
		return &once.Runner{Locks: locks.Locks, Results: results}
	}
	own := openRunner(t, s.URL())
	wantResult(t, own, "key", "own", "own")
	wantResult(t, ofApplication(own, ""), "key", "again", "own")

	execute(t, s.URL(), "DROP TABLE holdfast_once")
	wantResult(t, ofApplication(own, "?search_path=public"), "key", "application", "application")
	wantResult(t, openRunner(t, s.URL()), "key", "again", "application")
	wantOneStore(t, s)

	// A table that exists stays in use.
	execute(t, s.URL()+defaultPath, once.PostgresSchema)
	wantResult(t, ofApplication(own, ""), "key", "apart", "apart")
	wantResult(t, openRunner(t, s.URL()), "key", "again", "application")
	wantWarning(t, openStore(t, s.URL()), "NewSQLStore")

	// Locks work beside such a table, but their store must not start another.
	execute(t, s.URL(), "DROP TABLE holdfast.holdfast_once")
	store := wantFullClass(t, s.URL()+"?schema=holdfast")
	_, err := once.ResultsOf(t.Context(), store)
	storetest.WantErrorText(t, err, driver.ErrInvalid, "SET SCHEMA")
	execute(t, s.URL(), "ALTER TABLE public.holdfast_once SET SCHEMA holdfast")
	wantResult(t, openRunner(t, s.URL()), "key", "again", "apart")
	wantResult(t, ofApplication(own, ""), "key", "again", "apart")
}
