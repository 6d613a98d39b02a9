//go:build integration

package pglock_test

import (
	"context"
	"database/sql"
	neturl "net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/once/oncetest"
	"github.com/holdfast-go/holdfast/sqlrow"
	"github.com/holdfast-go/holdfast/store/pglock"
)

const simpleProtocol = "?default_query_exec_mode=simple_protocol" // which any pooler supports

func openRunner(t testing.TB, url string) *once.Runner {
	t.Helper()
	locks, err := pglock.Open(t.Context(), url, nil)
	must(t, err)
	t.Cleanup(func() { _ = locks.Close() })
	results, err := once.ResultsOf(t.Context(), locks.Store())
	must(t, err)
	return &once.Runner{Locks: locks, Results: results}
}

func openDB(t *testing.T, url string) *sql.DB {
	t.Helper()
	db, err := sql.Open("pgx", url)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func returning(result string) func(context.Context) (string, error) {
	return func(context.Context) (string, error) { return result, nil }
}

// wantResult calls once.Do with work that returns the given result, and checks what the call returns.
func wantResult(t *testing.T, runner *once.Runner, key, result, want string) {
	t.Helper()
	if got, err := once.Do(t.Context(), runner, key, returning(result)); got != want || err != nil {
		t.Errorf("Do(%q) = %q, %v; want %q", key, got, err, want)
	}
}

func TestResultsInSchemaBehindPooler(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	pooler := startPooler(t, s).URL()

	// This store follows the search path, so its table is a decoy that no other may use.
	appDB := openDB(t, pooler+simpleProtocol)
	appResults, err := once.NewSQLStore(t.Context(), appDB)
	must(t, err)
	wantResult(t, &once.Runner{Locks: openRunner(t, pooler).Locks, Results: appResults}, "key", "public", "public")
	wantResult(t, openRunner(t, pooler), "key", "again", "public")

	for _, schema := range []string{"holdfast", `It's "odd"? $1 $$ holdfast_once`} {
		quoted := pgx.Identifier{schema}.Sanitize()
		execute(t, s.URL(), "CREATE SCHEMA "+quoted)
		query := "?schema=" + neturl.PathEscape(schema)
		createStore(t, s, s.URL()+query)
		execute(t, s.URL(), "DROP TABLE "+quoted+".holdfast_once")
		pooled := openRunner(t, pooler+query) // creates that table again
		direct := openRunner(t, s.URL()+query)
		wantResult(t, pooled, "key", schema, schema)
		wantResult(t, direct, "key", "again", schema)
		wantResult(t, direct, "direct", schema, schema)
		wantResult(t, pooled, "direct", "again", schema)

		// The application's transaction has its own search path.
		must(t, sqlrow.Tx(t.Context(), appDB, nil, func(tx *sql.Tx) error {
			_, err := once.Tx(t.Context(), pooled, sqlrow.Postgres(tx), "tx", returning(schema))
			return err
		}))
		wantResult(t, direct, "tx", "again", schema)

		run := jobs.Run{ID: "1", Started: time.Now(), Outcome: jobs.InProgress}
		must(t, jobs.New(pooled.Locks, nil).Save(t.Context(), "report", run))
		_, err := jobs.New(direct.Locks, nil).Get(t.Context(), "report")
		must(t, err)
		awaitSQL(t, s.URL(), "count(*) = 4 FROM "+quoted+".holdfast_once")

		execute(t, s.URL(), "COMMENT ON TABLE "+quoted+".holdfast_once IS 'holdfast schema version 2'")
		_, err = once.ResultsOf(t.Context(), openStore(t, pooler+query))
		wantError(t, err, "upgrade Holdfast")
	}
	awaitSQL(t, s.URL(), "count(*) = 1 FROM public.holdfast_once")

	execute(t, s.URL(), "CREATE SCHEMA conformance")
	createStore(t, s, s.URL()+"?schema=conformance")
	oncetest.Run(t, func(t *testing.T) once.ResultStore {
		results := openRunner(t, pooler+"?schema=conformance").Results
		// With the simple protocol, pgx encodes a value in hexadecimal and copies it several times. Under the race
		// detector, that can take a request's whole timeout for the largest value. TestResultStoreBehindPooler in
		// integration/once, which runs without the detector, covers the full size.
		return &storetest.FakeResults{ResultStore: results, MaxValueSizeFunc: func() int { return 256 << 10 }}
	})
}

func TestScriptLeavesPoolersSearchPathAlone(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	pooler := startPooler(t, s).URL()
	execute(t, s.URL(), "CREATE SCHEMA holdfast")
	script, err := pglock.Script(pooler + "?schema=holdfast")
	must(t, err)
	bin, err := pgtest.BinDir()
	must(t, err)

	psql := exec.Command(filepath.Join(bin, "psql"), "-XAtq", "-v", "ON_ERROR_STOP=1", pooler)
	psql.Stdin = strings.NewReader(script)
	if output, err := psql.CombinedOutput(); err != nil {
		t.Fatalf("psql: %v: %s", err, output)
	}
	var schema string
	must(t, connect(t, pooler+simpleProtocol).QueryRow(t.Context(), "SELECT current_schema()").Scan(&schema))
	if schema != "public" {
		t.Errorf("the pooler's next client would create its tables in schema %q", schema)
	}
	awaitSQL(t, s.URL(), "bool_and(schemaname = 'holdfast') FROM pg_tables WHERE tablename LIKE 'holdfast%'")
}
