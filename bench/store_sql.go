//go:build linux

package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	cirello "cirello.io/pglock"
	_ "github.com/go-sql-driver/mysql" // registers "mysql"
	_ "github.com/jackc/pgx/v5/stdlib" // registers "pgx"

	"github.com/holdfast-go/holdfast/internal/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/testserver/pgtest"
)

const (
	postgresURL = "postgres://postgres@%s/postgres?sslmode=disable"
	mysqlURL    = "mysql://root@%s/test?tls=false"
	mysqlDSN    = "root@tcp(%s)/test?interpolateParams=true"
)

var postgres = store{
	name: "postgres", title: "PostgreSQL", start: startPostgres, protocol: postgresProtocol,
	libraries: []*library{
		holdfastOn(postgresURL),
		{name: "cirello.io/pglock", open: openCirello},
		holdfastMode(postgresURL, "session"),
		builtinLock("pg_advisory_lock", "pgx", postgresURL,
			"SELECT true FROM pg_advisory_lock(hashtextextended($1, 0))", "SELECT pg_advisory_unlock(hashtextextended($1, 0))"),
	},
}

var mysql = store{
	name: "mysql", title: "MySQL", start: startMySQL("MySQL", mysqltest.Start), protocol: mysqlProtocol,
	libraries: []*library{
		holdfastOn(mysqlURL),
		holdfastMode(mysqlURL, "row"),
		holdfastMode(mysqlURL, "session"),
		builtinLock("GET_LOCK", "mysql", mysqlDSN, "SELECT GET_LOCK(?, 3600)", "SELECT RELEASE_LOCK(?)"),
	},
}

var mariadb = store{
	name: "mariadb", title: "MariaDB", start: startMySQL("MariaDB", mysqltest.StartMariaDB), protocol: mysqlProtocol,
	libraries: []*library{holdfastOn(mysqlURL)},
}

func startPostgres(srv *server) error {
	s, err := pgtest.Start("-c", "shared_buffers=128MB") // PostgreSQL's default
	if err != nil {
		return err
	}
	srv.add(s.Addr(), s.Close)
	return querySQLVersion(srv, "PostgreSQL", "pgx", s.URL())
}

func startMySQL(product string, start func(...string) (*mysqltest.Server, error)) func(*server) error {
	return func(srv *server) error {
		s, err := start()
		if err != nil {
			return err
		}
		srv.add(s.Addr(), s.Close)
		return querySQLVersion(srv, product, "mysql", s.DSN())
	}
}

func querySQLVersion(srv *server, product, driver, dataSource string) error {
	db, err := sql.Open(driver, dataSource)
	if err != nil {
		return err
	}
	var banner string
	err = db.QueryRow("SELECT version()").Scan(&banner)
	srv.setVersion(product, banner)
	return errors.Join(err, db.Close())
}

// holdfastMode returns Holdfast in a mode that ties each lock to a connection.
func holdfastMode(urlFormat, mode string) *library {
	return &library{name: holdfastName + "/" + mode, open: holdfastOn(urlFormat + "&mode=" + mode).open}
}

// builtinLock calls the database's lock functions on a pooled connection. Both statements must return true.
func builtinLock(title, driver, dsnFormat, lockSQL, unlockSQL string) *library {
	ctx := context.Background()
	call := func(conn *sql.Conn, statement, name string) error {
		var ok bool
		if err := conn.QueryRowContext(ctx, statement, name).Scan(&ok); err != nil || ok {
			return err
		}
		return errors.New(statement + " returned false")
	}
	return &library{name: title, open: func(addrs []string, contenders int) (lockFunc, error) {
		db, err := sql.Open(driver, fmt.Sprintf(dsnFormat, addrs[0]))
		if err != nil {
			return nil, err
		}
		db.SetMaxIdleConns(contenders)
		return func(name string) (unlockFunc, error) {
			conn, err := db.Conn(ctx)
			if err != nil {
				return nil, err
			}
			return func() error { return errors.Join(call(conn, unlockSQL, name), conn.Close()) }, call(conn, lockSQL, name)
		}, nil
	}}
}

// openCirello polls with FailIfLocked, because the library's own wait sleeps for a whole lease between attempts. Every
// attempt writes the lock's row, so it polls less often than the Redis libraries. Short holds need no heartbeats.
func openCirello(addrs []string, contenders int) (lockFunc, error) {
	db, err := sql.Open("pgx", fmt.Sprintf(postgresURL, addrs[0]))
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(16)
	db.SetMaxIdleConns(16)
	client, err := cirello.UnsafeNew(db, cirello.WithLeaseDuration(ttl), cirello.WithHeartbeatFrequency(0))
	if err != nil {
		return nil, err
	}
	return func(name string) (unlockFunc, error) {
		for {
			lock, err := client.Acquire(name, cirello.FailIfLocked())
			if !errors.Is(err, cirello.ErrNotAcquired) {
				return lock.Close, err
			}
			<-time.After(backoff(3 * contenders).NextBackoff())
		}
	}, client.TryCreateTable()
}
