//go:build integration

package mysqllock_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/once"
)

// loggedStatements returns the number of events in the binary log, and the statements that a replica would execute.
func loggedStatements(t *testing.T, db *sql.DB) (events int, statements []string) {
	rows, err := db.Query("SHOW BINLOG EVENTS")
	must(t, err)
	defer rows.Close()
	for rows.Next() {
		var kind, info string
		var other any
		must(t, rows.Scan(&other, &other, &kind, &other, &other, &info))
		events++
		if kind == "Query" {
			statements = append(statements, info)
		}
	}
	must(t, rows.Err())
	return events, statements
}

func TestResultIsWrittenInOneRequestUnlessStatementsAreLogged(t *testing.T) {
	tier.Slow(t)
	forEachFlavor(t, func(t *testing.T, f flavor) {
		s := f.start(t, "--log-bin=binlog")
		admin := connect(t, s.DSN())
		for format, wantRequests := range map[string]int64{"ROW": 2, "MIXED": 2, "STATEMENT": 4} {
			s.exec(t, "SET GLOBAL read_only = 0", "SET GLOBAL binlog_format = "+format)
			db := connect(t, s.DSN())
			db.SetMaxOpenConns(1)
			results, err := once.NewSQLStore(t.Context(), db)
			must(t, err)
			fewest := int64(100) // a write may be followed by a sweep
			for i := range 5 {
				before := sessionRequests(t, db)
				wantSwap(t, results, fmt.Sprint(format, i), "", "started\xff")
				wantSwap(t, results, fmt.Sprint(format, i), "started\xff", "done")
				fewest = min(fewest, sessionRequests(t, db)-before-1)
			}
			if fewest != wantRequests {
				t.Errorf("%s: two writes took %d requests, want %d", format, fewest, wantRequests)
			}

			events, statements := loggedStatements(t, admin)
			if all := strings.Join(statements, "\n"); strings.Contains(all, "read_only") {
				t.Errorf("%s: a read-only replica would skip a write:\n%s", format, all)
			}
			s.exec(t, "SET GLOBAL read_only = 1") // which exempts this user
			for key, old := range map[string]string{format + "0": "done", "new": ""} {
				_, err = results.CompareAndSwap(t.Context(), key, old, "lost", time.Hour)
				storetest.WantErrorText(t, err, driver.ErrUnavailable, "read-only")
			}
			if after, _ := loggedStatements(t, admin); after != events {
				t.Errorf("%s: a demoted primary has logged %d events", format, after-events)
			}
		}
	})
}

func TestResultIsReplicatedAfterServerHasBegunToLogStatements(t *testing.T) {
	tier.Slow(t)
	forEachFlavor(t, func(t *testing.T, f flavor) {
		s := f.start(t, "--log-bin=binlog", "--binlog-format=ROW")
		db := connect(t, s.DSN())
		db.SetMaxOpenConns(1)
		results, err := once.NewSQLStore(t.Context(), db)
		must(t, err)
		_, err = db.Exec("SET SESSION binlog_format = STATEMENT")
		must(t, err)
		wantSwap(t, results, "key", "", "done")
		_, statements := loggedStatements(t, db)
		for _, statement := range statements {
			if strings.Contains(statement, "INSERT") && !strings.Contains(statement, "read_only") {
				return
			}
		}
		t.Errorf("a read-only replica would skip the write: %q", statements)
	})
}

func wantSwap(t *testing.T, results once.ResultStore, key, old, value string) {
	t.Helper()
	if swapped, err := results.CompareAndSwap(t.Context(), key, old, value, time.Hour); !swapped || err != nil {
		t.Fatalf("CompareAndSwap(%q, %q) = %t, %v", key, old, swapped, err)
	}
}

// sessionRequests returns how many statements the only connection of db has sent, including this one.
func sessionRequests(t *testing.T, db *sql.DB) (n int64) {
	must(t, db.QueryRow("SHOW SESSION STATUS LIKE 'Questions'").Scan(new(string), &n))
	return n
}
