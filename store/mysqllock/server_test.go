package mysqllock_test

import (
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/store/mysqllock"
)

var modes = []string{"lease", "session", "row"}

// connect gives what an application or an administrator has.
func connect(t *testing.T, s *mysqltest.Server) *sql.DB {
	t.Helper()
	db, err := sql.Open("mysql", "root@tcp("+s.Addr()+")/test")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func execute(t *testing.T, db *sql.DB, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		if _, err := db.ExecContext(t.Context(), statement); err != nil {
			t.Fatal(statement, err)
		}
	}
}

func client(t *testing.T, s driver.Store, ttl time.Duration) *holdfast.Client {
	t.Helper()
	c, err := holdfast.New(s, &holdfast.Options{TTL: ttl})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func open(t *testing.T, s *mysqltest.Server, mode string, ttl time.Duration) *holdfast.Client {
	t.Helper()
	store, err := mysqllock.OpenStore(t.Context(), s.URL()+"?mode="+mode)
	if err != nil {
		t.Fatal(err)
	}
	return client(t, store, ttl)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// The server has settings that break the tables, statements and connections of others.
func TestStrictServer(t *testing.T) {
	t.Parallel()
	server := start(t, "--transaction-isolation=SERIALIZABLE", "--innodb-force-primary-key=1", "--wait-timeout=1",
		"--default-storage-engine=MyISAM", "--character-set-server=latin1", "--default-time-zone=+05:30",
		"--sql-mode=ANSI_QUOTES,STRICT_ALL_TABLES,NO_ZERO_DATE,NO_ZERO_IN_DATE,PAD_CHAR_TO_FULL_LENGTH,NO_BACKSLASH_ESCAPES")
	for _, mode := range modes {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			clients := []*holdfast.Client{open(t, server, mode, 10*time.Second)}
			if mode == "lease" {
				clients = append(clients, client(t, must(mysqllock.New(t.Context(), connect(t, server))), 10*time.Second))
			}
			for _, locks := range clients {
				kept := must(locks.Acquire(t.Context(), `it's "mine" \ ü 漢`, holdfast.Label(`\'"ü`)))
				var wg sync.WaitGroup
				for n := range 20 { // one name never disturbs another
					wg.Go(func() {
						for range 20 {
							lease, err := locks.Acquire(t.Context(), fmt.Sprint("name", n), holdfast.Wait(0))
							if err == nil {
								err = lease.Release()
							}
							if err != nil {
								t.Error(err)
							}
						}
					})
				}
				wg.Wait()
				for begin := time.Now(); time.Since(begin) < 3*time.Second; { // idle for longer than wait_timeout
					driver.SleepJitter(t.Context(), time.Second)
				}
				if err := errors.Join(kept.Renew(t.Context()), kept.Release()); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// An administrator ends the connections of a holder and of a waiter, or deletes the row.
func TestByHand(t *testing.T) {
	t.Parallel()
	server := start(t)
	admin := connect(t, server)
	for _, mode := range modes {
		a, b := open(t, server, mode, 30*time.Second), open(t, server, mode, 30*time.Second)
		lease := must(a.Acquire(t.Context(), "job"))
		if _, err := b.Acquire(t.Context(), "job", holdfast.Wait(0)); !errors.Is(err, holdfast.ErrHeld) {
			t.Error(mode, err)
		}
		next := make(chan *holdfast.Lease)
		go func() { next <- must(b.Acquire(t.Context(), "job")) }()
		rows := must(admin.QueryContext(t.Context(), "SELECT id FROM information_schema.processlist "+
			"WHERE user = 'root' AND id <> CONNECTION_ID()"))
		var ids []string
		for rows.Next() {
			ids = append(ids, "")
			if err := rows.Scan(&ids[len(ids)-1]); err != nil {
				t.Fatal(err)
			}
		}
		if err := rows.Err(); err != nil {
			t.Fatal(err)
		}
		for _, id := range ids {
			_, _ = admin.ExecContext(t.Context(), "KILL "+id) // it may have ended
		}
		if mode == "lease" {
			if err := lease.Renew(t.Context()); err != nil {
				t.Error("a lease without its connection:", err)
			}
			execute(t, admin, "DELETE FROM holdfast_locks")
		}
		if err := lease.Renew(t.Context()); !errors.Is(err, holdfast.ErrLost) {
			t.Errorf("%s: renewal of a lock that was freed: %v", mode, err)
		}
		if err := (<-next).Release(); err != nil {
			t.Error(mode, err)
		}
	}
}

// The application has taken all connections of its pool, or has more locks than connections.
func TestNoConnections(t *testing.T) {
	t.Parallel()
	server := start(t)
	db := connect(t, server)
	db.SetMaxOpenConns(1)
	own := client(t, must(mysqllock.New(t.Context(), db)), time.Second)
	taken := must(db.Conn(t.Context()))
	_, err := own.Acquire(t.Context(), "job", holdfast.Wait(0))
	if !errors.Is(err, holdfast.ErrUnavailable) || !strings.Contains(err.Error(), "SetMaxOpenConns") {
		t.Error(err)
	}
	_ = taken.Close()
	must(own.Acquire(t.Context(), "job"))
	locks := must(mysqllock.Open(t.Context(), server.URL()+"?mode=session&max_conns=2", nil))
	defer locks.Close()
	must(locks.Acquire(t.Context(), "a"))
	must(locks.Acquire(t.Context(), "b"))
	if _, err := locks.Acquire(t.Context(), "c"); err == nil || !strings.Contains(err.Error(), "max_conns") {
		t.Error(err)
	}
}

func TestRefused(t *testing.T) {
	t.Parallel()
	server := start(t)
	admin := connect(t, server)
	admin.SetMaxOpenConns(1)
	execute(t, admin, "CREATE DATABASE shop", "USE shop", "CREATE USER guest IDENTIFIED BY 'p@ss'",
		"GRANT SELECT, INSERT, UPDATE, DELETE ON shop.* TO guest")
	address := server.Addr()
	refused := func(url, want string) {
		t.Helper()
		_, err := mysqllock.OpenStore(t.Context(), url)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "p%40ss") {
			t.Errorf("%s: %v, want %s", url, err, want)
		}
	}
	guest := "mysql://guest:p%40ss@" + address + "/shop"
	refused("mysql://guest:wrong@"+address+"/test", "Access denied")
	refused(guest+"?mode=x&max_conns=0&y=1", `max_conns must be a number from 1`)
	refused("mysql://"+address, "the database is missing")
	refused("mysql://127.0.0.1:1/test", "refused")
	refused("mysqls://guest:p%40ss@"+address+"/test", "TLS")
	refused(guest, "CREATE TABLE IF NOT EXISTS holdfast_locks")
	refused(guest+"?mode=row", "CREATE TABLE IF NOT EXISTS holdfast_rows")
	for table := range strings.SplitAfterSeq(strings.TrimSpace(mysqllock.Schema), ";\n") {
		execute(t, admin, table)
	}
	for _, mode := range modes {
		if err := must(mysqllock.OpenStore(t.Context(), guest+"?mode="+mode)).Close(); err != nil {
			t.Error(err)
		}
	}
	execute(t, admin, "SET GLOBAL read_only = 1")
	for _, mode := range modes {
		refused(guest+"?mode="+mode, "read-only")
	}
}

// The connections of the program's own database have settings that suit its data, and not ours.
func TestOddConnections(t *testing.T) {
	t.Parallel()
	server := start(t, "--autocommit=0")
	odd := func(settings string) *sql.DB {
		db := must(sql.Open("mysql", "root@tcp("+server.Addr()+")/test?"+settings))
		t.Cleanup(func() { _ = db.Close() })
		return db
	}
	if _, err := mysqllock.New(t.Context(), odd("")); err == nil || !strings.Contains(err.Error(), "autocommit") {
		t.Error("a database without autocommit:", err)
	}
	a := client(t, must(mysqllock.New(t.Context(), odd("autocommit=1&parseTime=true&loc=Asia%2FTokyo&charset=utf8&"+
		"time_zone=%27-08%3A00%27&clientFoundRows=true&tx_isolation=%27READ-COMMITTED%27&"+
		"sql_mode=%27ANSI,TRADITIONAL,NO_BACKSLASH_ESCAPES%27"))), 30*time.Second)
	for _, mode := range modes {
		b := open(t, server, mode, 30*time.Second)
		if mode != "lease" {
			a = open(t, server, mode, 30*time.Second)
		}
		for _, name := range []string{"job", "JOB", "job ", "jöb", "\U0001F512", "\U0001F513", strings.Repeat("é", 256)} {
			lease, err := a.Acquire(t.Context(), name, holdfast.Wait(0), holdfast.Label("\U0001F512 ü"))
			if err == nil {
				err = lease.Renew(t.Context())
			}
			if err != nil {
				t.Fatalf("%s: %q: %v", mode, name, err)
			}
			_, err = b.Acquire(t.Context(), name, holdfast.Wait(0))
			if !errors.Is(err, holdfast.ErrHeld) || mode == "lease" && !strings.Contains(err.Error(), "\U0001F512 ü") {
				t.Errorf("%s: %q was taken twice, or not by its label: %v", mode, name, err)
			}
		}
	}
}
