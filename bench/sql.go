package main

import (
	"context"
	"database/sql"
	"errors"
	"strings"

	_ "github.com/go-sql-driver/mysql" // for database/sql
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/testserver/pgtest"
	"github.com/holdfast-go/holdfast/store/mysqllock"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// The baseline for the lease modes.
const (
	baselineTable = "CREATE TABLE raw (name VARCHAR(64) PRIMARY KEY)"
	baselineName  = "INSERT, DELETE"
)

func mysql(mode string) store {
	s := store{
		name: "MariaDB",
		start: func() (server, error) {
			s, err := mysqltest.StartMariaDB()
			if err != nil {
				return server{}, err
			}
			db, err := sql.Open("mysql", "root@tcp("+s.Addr()+")/test")
			if err != nil {
				return server{}, err
			}
			defer db.Close() //nolint:errcheck // no pending writes
			_, err = db.Exec(baselineTable)
			version := ""
			err = errors.Join(err, db.QueryRow("SELECT VERSION()").Scan(&version))
			version, _, _ = strings.Cut(version, "-")
			return server{s.Addr(), version + ", mode=" + mode, s.Close}, err
		},
		open: func(ctx context.Context, addr string, o *holdfast.Options) (*holdfast.Client, error) {
			return mysqllock.Open(ctx, "mysql://root@"+addr+"/test?mode="+mode, o)
		},
		workloads: []int{uncontended, manyProcesses},
	}
	if mode == "lease" {
		s.baseline = locker{baselineName, "", mysqlCycle("?interpolateParams=true",
			"INSERT INTO raw VALUES (?)", "DELETE FROM raw WHERE name = ?")}
		s.overheadTargets, s.measureRenewal, s.statements = []float64{1.25}, true, mysqlStatements
		return s
	}
	s.peers = []locker{{"GET_LOCK, RELEASE_LOCK", "", mysqlCycle("", "SELECT GET_LOCK(?, 30)", "SELECT RELEASE_LOCK(?)")}}
	if mode == "session" {
		s.speedupTargets = [5]float64{uncontended: 1.4, manyProcesses: 1.5}
	}
	return s
}

// mysqlCycle runs the lock and unlock statements on one pooled connection, as most applications do.
func mysqlCycle(params, lock, unlock string) func(string) (cycle, error) {
	return func(addr string) (cycle, error) {
		ctx := context.Background()
		db, err := sql.Open("mysql", "root@tcp("+addr+")/test"+params)
		return func(name string) error {
			conn, err := db.Conn(ctx)
			if err != nil {
				return err
			}
			defer conn.Close() //nolint:errcheck // returns the connection to the pool
			if _, err := conn.ExecContext(ctx, lock, name); err != nil {
				return err
			}
			_, err = conn.ExecContext(ctx, unlock, name)
			return err
		}, err
	}
}

func mysqlStatements(addr string) (n float64, err error) {
	db, err := sql.Open("mysql", "root@tcp("+addr+")/test")
	if err != nil {
		return 0, err
	}
	defer db.Close() //nolint:errcheck // read-only
	err = db.QueryRow("SHOW GLOBAL STATUS LIKE 'Questions'").Scan(new(string), &n)
	return n, err
}

func postgres(mode pglock.Mode) store {
	s := store{
		name: "PostgreSQL",
		start: func() (server, error) {
			s, err := pgtest.Start()
			if err != nil {
				return server{}, err
			}
			ctx, version := context.Background(), ""
			pool, err := pgxpool.New(ctx, s.URL())
			if err != nil {
				return server{}, err
			}
			defer pool.Close()
			_, err = pool.Exec(ctx, baselineTable)
			err = errors.Join(err, pool.QueryRow(ctx, "SHOW server_version").Scan(&version))
			version, _, _ = strings.Cut(version, " ")
			return server{s.URL(), version + ", mode=" + string(mode), s.Close}, err
		},
		open: func(ctx context.Context, url string, o *holdfast.Options) (*holdfast.Client, error) {
			return pglock.Open(ctx, url+"?mode="+string(mode), o)
		},
		workloads: []int{uncontended, manyProcesses},
	}
	if mode == pglock.Lease {
		s.baseline = locker{baselineName, "", pgxCycle("INSERT INTO raw VALUES ($1)", "DELETE FROM raw WHERE name = $1")}
		s.overheadTargets, s.measureRenewal = []float64{1}, true
		return s
	}
	s.peers = []locker{{"pg_advisory_lock, …unlock", "", pgxCycle(
		"SELECT pg_advisory_lock(hashtextextended($1, 0))", "SELECT pg_advisory_unlock(hashtextextended($1, 0))")}}
	s.speedupTargets = [5]float64{uncontended: 0.8}
	return s
}

// pgxCycle is the equivalent of mysqlCycle for pgx.
func pgxCycle(lock, unlock string) func(string) (cycle, error) {
	return func(url string) (cycle, error) {
		ctx := context.Background()
		pool, err := pgxpool.New(ctx, url)
		return func(name string) error {
			conn, err := pool.Acquire(ctx)
			if err != nil {
				return err
			}
			defer conn.Release()
			if _, err := conn.Exec(ctx, lock, name); err != nil {
				return err
			}
			_, err = conn.Exec(ctx, unlock, name)
			return err
		}, err
	}
}
