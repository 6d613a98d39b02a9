// Package integration_test has what needs several modules and real servers at once.
package integration_test

import (
	"context"
	"database/sql"
	"strconv"
	"strings"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/testserver/pgtest"
	"github.com/holdfast-go/holdfast/store/mysqllock"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// database is one that programs use, with locks beside it.
type database struct {
	*sql.DB
	locks    []*holdfast.Client // one a program
	postgres bool
}

func TestMariaDB(t *testing.T) {
	s, err := mysqltest.StartMariaDB()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	testDatabase(t, &database{DB: connect(t, "mysql", "root@tcp("+s.Addr()+")/test")}, mysqllock.Open, s.URL())
}

func TestPostgreSQL(t *testing.T) {
	s, err := pgtest.Start()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	testDatabase(t, &database{DB: connect(t, "pgx", s.URL()), postgres: true}, pglock.Open, s.URL())
}

func connect(t *testing.T, driver, source string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, source)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(50)
	db.SetMaxIdleConns(50)
	return db
}

type open func(ctx context.Context, url string, o *holdfast.Options) (*holdfast.Client, error)

func testDatabase(t *testing.T, d *database, openLocks open, url string) {
	t.Helper()
	for range 4 {
		locks, err := openLocks(t.Context(), url, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close()
		d.locks = append(d.locks, locks)
	}
	d.execute(t, "CREATE TABLE items (id INT PRIMARY KEY, stock INT NOT NULL, version INT NOT NULL)")
	t.Run("Oversold", d.testOversold)
	t.Run("Tx", d.testTx)
	t.Run("Update", d.testUpdate)
}

func (d *database) execute(t *testing.T, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		if _, err := d.ExecContext(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
}

// sql writes the arguments of a statement as the database wants them: PostgreSQL numbers them.
func (d *database) sql(statement string) string {
	for i := 1; d.postgres && strings.Contains(statement, "?"); i++ {
		statement = strings.Replace(statement, "?", "$"+strconv.Itoa(i), 1)
	}
	return statement
}
