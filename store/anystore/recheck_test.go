//go:build integration

package anystore_test

import (
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/recheck"
	"github.com/holdfast-go/holdfast/internal/runrecord"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/anystore"
	"github.com/holdfast-go/holdfast/store/fallback"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// A watchedStore is an open store whose server's settings a test changes.
type watchedStore struct {
	*testing.T
	store   driver.Store
	initial driver.Info
}

func watch(t *testing.T, url string) *watchedStore {
	t.Helper()
	store, err := anystore.OpenStore(t.Context(), url, 0)
	storetest.Must(t, err)
	t.Cleanup(func() { _ = store.Close() })
	return &watchedStore{t, store, store.Info()}
}

// await rechecks the store until its Info passes a test. Some servers apply a setting asynchronously.
func (w *watchedStore) await(what string, ok func(*driver.Info) bool) {
	w.Helper()
	storetest.WaitFor(w, what, func() bool {
		storetest.Must(w, recheck.Settings(w.Context(), w.store))
		return ok(new(w.store.Info()))
	})
}

func (w *watchedStore) awaitUnsafe(reason string) {
	w.Helper()
	w.await("a refusal that mentions "+reason, func(info *driver.Info) bool {
		return strings.Contains(fmt.Sprint(info.Refusal()), reason) && strings.Contains(fmt.Sprint(info.Warnings), reason)
	})
}

func (w *watchedStore) awaitCure() {
	w.Helper()
	w.await("the initial description", func(info *driver.Info) bool {
		return info.Class == w.initial.Class && slices.Equal(info.Warnings, w.initial.Warnings) &&
			info.Refusal() == nil && info.Lossless == w.initial.Lossless && info.Volatile == w.initial.Volatile
	})
}

func (w *watchedStore) checkRun() error {
	results, err := once.ResultsOf(w.Context(), w.store)
	storetest.Must(w, err)
	return runrecord.CheckRun(w.Context(), results)
}

func TestRecheckRedis(t *testing.T) {
	t.Parallel()
	var servers []*redistest.Server
	var addrs []string
	for range 3 {
		server, err := redistest.Start("--maxmemory", "100mb")
		storetest.Must(t, err)
		t.Cleanup(server.Close)
		servers, addrs = append(servers, server), append(addrs, server.Addr())
	}
	configure := func(setting, value string) {
		_, err := servers[0].Do("CONFIG", "SET", setting, value)
		storetest.Must(t, err)
	}
	for _, url := range []string{servers[0].URL(), "redlock://" + strings.Join(addrs, ",")} {
		w := watch(t, url)
		configure("maxmemory-policy", "allkeys-lru")
		w.awaitUnsafe("allkeys-lru")
		if url == servers[0].URL() {
			storetest.WantErrorText(t, w.checkRun(), driver.ErrUnsafe, "allkeys-lru")
		}
		configure("maxmemory-policy", "noeviction")
		w.awaitCure()
		configure("appendfsync", "everysec")
		w.await("a refusal of long locks", func(info *driver.Info) bool { return info.CheckUnrenewed(driver.MaxTTL) != nil })
		configure("appendfsync", "always")
		w.awaitCure()
	}
}

func TestRecheckReachesPrimaryOfFallback(t *testing.T) {
	t.Parallel()
	server, err := redistest.Start("--maxmemory", "100mb")
	storetest.Must(t, err)
	t.Cleanup(server.Close)
	w := watch(t, server.URL())
	w.store = fallback.New(w.store, memlock.New())
	t.Cleanup(func() { _ = w.store.Close() })
	_, err = server.Do("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
	storetest.Must(t, err)
	w.awaitUnsafe("allkeys-lru")
}

func TestRecheckPostgreSQL(t *testing.T) {
	t.Parallel()
	server, err := pgtest.Start()
	storetest.Must(t, err)
	t.Cleanup(server.Close)
	conn, err := pgx.Connect(t.Context(), server.URL())
	storetest.Must(t, err)
	defer conn.Close(t.Context())
	alter := func(change string) {
		for _, statement := range []string{"ALTER SYSTEM " + change, "SELECT pg_reload_conf()"} {
			_, err := conn.Exec(t.Context(), statement)
			storetest.Must(t, err)
		}
	}
	w := watch(t, server.URL())
	alter("SET fsync = off")
	w.awaitUnsafe("fsync")
	alter("RESET fsync")
	w.awaitCure()
}

func TestRecheckMySQL(t *testing.T) {
	t.Parallel()
	server, err := mysqltest.Start()
	storetest.Must(t, err)
	t.Cleanup(server.Close)
	db, err := sql.Open("mysql", server.DSN())
	storetest.Must(t, err)
	defer db.Close()
	execute := func(statements ...string) {
		for _, statement := range statements {
			_, err := db.ExecContext(t.Context(), statement)
			storetest.Must(t, err)
		}
	}
	w := watch(t, server.URL())
	execute("SET GLOBAL innodb_flush_log_at_trx_commit = 2")
	w.await("a warning", func(info *driver.Info) bool { return len(info.Warnings) > len(w.initial.Warnings) })
	storetest.WantError(t, "CheckRun", w.checkRun(), driver.ErrUnsafe)
	execute("SET GLOBAL innodb_flush_log_at_trx_commit = 1")
	w.awaitCure()
	storetest.Must(t, w.checkRun())

	// The server keeps trying to log in to itself, which counts as running replication.
	source := fmt.Sprint("SOURCE_HOST = '127.0.0.1', SOURCE_USER = 'nobody', SOURCE_PORT = ", server.Port)
	execute("CHANGE REPLICATION SOURCE TO "+source, "START REPLICA")
	w.awaitUnsafe("writable replica")
	execute("STOP REPLICA", "RESET REPLICA ALL")
	w.awaitCure()

	execute("CHANGE REPLICATION SOURCE TO "+source, "SET GLOBAL read_only = ON", "START REPLICA")
	storetest.WantError(t, "Recheck of a demoted primary", recheck.Settings(t.Context(), w.store), driver.ErrUnavailable)
	storetest.Must(t, new(w.store.Info()).Refusal())
}

// This test needs root, which alone can give a directory to another user.
func TestRecheckDirectory(t *testing.T) {
	parent := t.TempDir()
	storetest.Must(t, os.Chmod(parent, 0o777|os.ModeSticky))
	dir := filepath.Join(parent, "locks")
	w := watch(t, "file://"+dir)
	storetest.Must(t, os.Chown(dir, 12345, 12345))
	w.awaitUnsafe(dir)
	storetest.Must(t, os.Chown(dir, 0, 0))
	w.awaitCure()
}
