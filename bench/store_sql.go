//go:build linux && integration

package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"syscall"
	"time"

	cirello "cirello.io/pglock"
	_ "github.com/go-sql-driver/mysql" // registers "mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
)

const cirelloName = "cirello.io/pglock"

const (
	postgresURL = "postgres://postgres@%s/postgres?sslmode=disable"
	mysqlURL    = "mysql://root@%s/test?tls=false"
)

var postgres = store{
	name: "postgres", title: "PostgreSQL", start: startPostgres, protocol: postgresProtocol,
	libraries: []*library{
		holdfastOn(postgresURL),
		{name: cirelloName, open: openCirello},
		builtinLock("pg_advisory_lock", dialPostgres,
			"SELECT true FROM pg_advisory_lock(hashtextextended($1, 0))", "SELECT pg_advisory_unlock(hashtextextended($1, 0))"),
	},
}

// standbyRoundTrip is the distance between replicatedPostgres and its synchronous standby.
const standbyRoundTrip = 40 * time.Millisecond

var replicatedPostgres = store{
	name: postgres.name, title: postgres.title, start: startReplicatedPostgres, libraries: postgres.libraries,
}

var slowDiskPostgres = store{
	name: postgres.name, title: postgres.title, start: startSlowDiskPostgres, libraries: postgres.libraries,
}

var mysql = store{
	name: "mysql", title: "MySQL", start: startMySQL("MySQL", mysqltest.Start), protocol: mysqlProtocol,
	libraries: []*library{
		holdfastOn(mysqlURL),
		holdfastMode("row"),
		holdfastMode("session"),
		builtinLock("GET_LOCK", dialMySQL, "SELECT GET_LOCK(?, 3600)", "SELECT RELEASE_LOCK(?)"),
	},
}

var mariadb = store{
	name: "mariadb", title: "MariaDB", start: startMySQL("MariaDB", mysqltest.StartMariaDB), protocol: mysqlProtocol,
	libraries: []*library{holdfastOn(mysqlURL)},
}

func startPostgres(srv *server) error {
	_, err := startPostgresWith(srv)
	return err
}

func startPostgresWith(srv *server, args ...string) (*pgtest.Server, error) {
	s, err := pgtest.Start(append(args, "-c", "shared_buffers=128MB")...) // PostgreSQL's default
	if err != nil {
		return nil, err
	}
	srv.add(s.Addr(), s.Close)
	return s, querySQLVersion(srv, "PostgreSQL", dialPostgres)
}

// startSlowDiskPostgres adds 3 ms to every flush of a commit, as a network disk would.
func startSlowDiskPostgres(srv *server) error {
	_, err := startPostgresWith(srv, "-c", "commit_delay=3000", "-c", "commit_siblings=0")
	return err
}

// startReplicatedPostgres makes every commit wait for pg_receivewal, which acts as a distant synchronous standby.
func startReplicatedPostgres(srv *server) error {
	primary, err := startPostgresWith(srv, "-c", "synchronous_standby_names=*")
	if err != nil {
		return err
	}
	relay, err := testserver.NewRelay(primary.Addr())
	if err != nil {
		return err
	}
	srv.cleanups = append(srv.cleanups, relay.Close)
	relay.SetLatency(standbyRoundTrip / 2)
	standby, err := primary.StartWALReceiver(relay.Addr())
	if err != nil {
		return err
	}
	srv.cleanups = append(srv.cleanups, standby.Kill)
	db, err := dialPostgres(primary.Addr())
	if err != nil {
		return err
	}
	err = standby.WaitReady(func() bool {
		var state string
		_ = db.QueryRow("SELECT sync_state FROM pg_stat_replication").Scan(&state)
		return state == "sync"
	})
	return errors.Join(err, db.Close())
}

// stallStandby stops replication from the server at addr, and with it every commit, until resume is called.
func stallStandby(addr string) (resume func() error, err error) {
	db, err := dialPostgres(addr)
	if err != nil {
		return nil, err
	}
	var sender int
	err = db.QueryRow("SELECT pid FROM pg_stat_replication").Scan(&sender)
	if err := errors.Join(err, db.Close()); err != nil {
		return nil, err
	}
	return func() error { return syscall.Kill(sender, syscall.SIGCONT) }, syscall.Kill(sender, syscall.SIGSTOP)
}

func startMySQL(product string, start func(...string) (*mysqltest.Server, error)) func(*server) error {
	return func(srv *server) error {
		s, err := start()
		if err != nil {
			return err
		}
		srv.add(s.Addr(), s.Close)
		return querySQLVersion(srv, product, dialMySQL)
	}
}

type sqlDialer func(addr string) (*sql.DB, error)

// dialPostgres disables the ping that pgx would send before the first statement after a long wait.
func dialPostgres(addr string) (*sql.DB, error) {
	config, err := pgx.ParseConfig(fmt.Sprintf(postgresURL, addr))
	if err != nil {
		return nil, err
	}
	never := func(context.Context, stdlib.ShouldPingParams) bool { return false }
	return stdlib.OpenDB(*config, stdlib.OptionShouldPing(never)), nil
}

// dialMySQL interpolates parameters, which saves the round trip that prepares each statement.
func dialMySQL(addr string) (*sql.DB, error) {
	return sql.Open("mysql", "root@tcp("+addr+")/test?interpolateParams=true")
}

func querySQLVersion(srv *server, product string, dial sqlDialer) error {
	db, err := dial(srv.addrs[0])
	if err != nil {
		return err
	}
	var banner string
	err = db.QueryRow("SELECT version()").Scan(&banner)
	srv.setVersion(product, banner)
	return errors.Join(err, db.Close())
}

// holdfastMode returns Holdfast on MySQL, in a mode that ties each lock to a connection.
func holdfastMode(mode string) *library {
	return &library{name: holdfastName + "/" + mode, open: holdfastOn(mysqlURL + "&mode=" + mode).open}
}

// builtinLock calls the database's lock functions on a pooled connection. Both statements must return true.
func builtinLock(title string, dial sqlDialer, lockSQL, unlockSQL string) *library {
	ctx := context.Background()
	call := func(conn *sql.Conn, statement, name string) error {
		var ok bool
		if err := conn.QueryRowContext(ctx, statement, name).Scan(&ok); err != nil || ok {
			return err
		}
		return errors.New(statement + " returned false")
	}
	return &library{name: title, open: func(addrs []string, contenders int) (lockFunc, error) {
		db, err := dial(addrs[0])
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
	db, err := dialPostgres(addrs[0])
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
