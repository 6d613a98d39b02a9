//go:build integration

package pglock_test

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/pglock"
)

//go:embed testdata/schema-1.sql
var firstSchema string

// definitionsSQL describes everything that the schema script creates.
const definitionsSQL = `
SELECT array_agg(definition ORDER BY definition) FROM (
	SELECT pg_get_functiondef(oid) FROM pg_proc WHERE proname LIKE 'holdfast%'
	UNION ALL SELECT indexdef FROM pg_indexes WHERE tablename = 'holdfast_locks'
	UNION ALL SELECT concat(relname, reloptions, obj_description(oid, 'pg_class')) FROM pg_class
		WHERE relname LIKE 'holdfast%'
) AS objects (definition)`

func definitions(t *testing.T, url string) (objects []string) {
	t.Helper()
	check(t, connect(t, url).QueryRow(t.Context(), definitionsSQL).Scan(&objects))
	return objects
}

func TestUpgradeWhileLocksAreHeld(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	execute(t, s.URL(), firstSchema, "CREATE DATABASE fresh")

	// An old client has a hold and a waiter, and keeps using another lock throughout.
	old := connect(t, s.URL())
	oldAcquire := func(r *driver.Request) (*driver.Hold, error) {
		h := &driver.Hold{Request: *r}
		const query = "SELECT r_token FROM holdfast_acquire($1, $2, '', 1, 3600000, true, 'old')"
		return h, old.QueryRow(t.Context(), query, r.Name, r.Owner).Scan(&h.Token)
	}
	oldRelease := func(h *driver.Hold) error {
		_, err := old.Exec(t.Context(), "SELECT holdfast_release($1, $2, $3, 0)", h.Name, h.Owner, h.Token)
		return err
	}
	holder, err := oldAcquire(newRequest("job"))
	check(t, err)
	waiter, err := oldAcquire(newRequest("job"))
	check(t, err)
	upgrading, upgraded := context.WithCancel(t.Context())
	defer upgraded()
	var oldClient sync.WaitGroup
	oldClient.Go(func() {
		for upgrading.Err() == nil {
			h, err := oldAcquire(newRequest("busy"))
			if err = errors.Join(err, oldRelease(h)); err != nil {
				t.Errorf("the old client failed: %v", err)
				return
			}
		}
	})

	stores := make([]driver.Store, 8)
	errs := make([]error, len(stores))
	var opening sync.WaitGroup
	for i := range stores {
		opening.Go(func() {
			stores[i], errs[i] = pglock.OpenStore(t.Context(), s.URL()+"?mode="+modes[i%len(modes)])
			if errs[i] == nil {
				t.Cleanup(func() { _ = stores[i].Close() })
			}
		})
	}
	opening.Wait()
	upgraded()
	oldClient.Wait()
	check(t, errors.Join(errs...))

	store := stores[0]
	wantHeld(t, store, "job")
	check(t, renew(t, store, holder))
	await := startWaiter(t, store, newRequest("job"))
	awaitListeners(t, s, 1)
	check(t, store.Release(t.Context(), holder, 0))
	check(t, renew(t, store, waiter))
	check(t, oldRelease(waiter))
	wantLaterToken(t, await(), waiter)

	freshURL := "postgres://postgres@" + s.Addr() + "/fresh"
	openStore(t, freshURL)
	upgradedDefinitions := definitions(t, s.URL()) // includes the functions that only older clients call
	for _, definition := range definitions(t, freshURL) {
		if !slices.Contains(upgradedDefinitions, definition) {
			t.Errorf("the upgraded schema lacks:\n%s", definition)
		}
	}
}

func TestUpgradeWithoutPermissionPrintsStatements(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	execute(t, s.URL(), "CREATE SCHEMA locks", "SET search_path = locks", firstSchema, "CREATE ROLE guest LOGIN",
		"GRANT USAGE ON SCHEMA locks TO guest", "GRANT ALL ON holdfast_locks, holdfast_tokens TO guest")
	guest := urlFor("guest", s.Addr())
	before := definitions(t, s.URL())
	wantRejected(t, guest, "holdfast schema")
	if !slices.Equal(definitions(t, s.URL()), before) {
		t.Error("a failed upgrade changed the schema")
	}

	_, err := pglock.OpenStore(t.Context(), guest)
	_, statements, _ := strings.Cut(fmt.Sprint(err), "these statements:")
	execute(t, s.URL(), statements)
	acquire(t, openStore(t, guest), "job")
}

func TestPsqlAppliesScriptToOldSchema(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	execute(t, s.URL(), firstSchema, "CREATE ROLE guest LOGIN", "GRANT ALL ON holdfast_locks, holdfast_tokens TO guest")
	script := filepath.Join(s.Dir, "schema.sql")
	check(t, os.WriteFile(script, []byte(pglock.Schema+once.PostgresSchema), 0o644))
	for range 2 {
		check(t, s.Run("psql", "--set=ON_ERROR_STOP=1", "--file="+script, s.URL()))
	}
	acquire(t, openStore(t, urlFor("guest", s.Addr())), "job")
}

// Renewals would wait behind an upgrade that was waiting for the table.
func TestUpgradeYieldsToOpenTransaction(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	execute(t, s.URL(), firstSchema, "BEGIN", "DELETE FROM holdfast_locks")
	_, err := pglock.OpenStore(t.Context(), s.URL())
	wantError(t, err, "open transaction")
	if !errors.Is(err, driver.ErrRefused) {
		t.Errorf("OpenStore = %v, want ErrRefused", err)
	}
}

func TestNewerSchemaIsRefused(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	execute(t, s.URL(), pglock.Schema,
		"COMMENT ON TABLE holdfast_locks IS 'holdfast schema version 99'")
	for _, mode := range modes {
		wantRejected(t, s.URL()+"?mode="+mode, "version 99")
	}
	_, err := connect(t, s.URL()).Exec(t.Context(), pglock.Schema)
	wantError(t, err, "version 99")
}
