//go:build integration

package pglock_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/fence"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// wantPrivileges checks on which of the tables and sequences in a schema a role has any privilege.
func wantPrivileges(t *testing.T, url, schema, role string, want ...string) {
	t.Helper()
	const query = `SELECT coalesce(string_agg(DISTINCT relname, ' ' ORDER BY relname), '')
		FROM pg_class, aclexplode(relacl) WHERE relnamespace = $1::text::regnamespace AND grantee = $2::text::regrole`
	var got string
	must(t, connect(t, url).QueryRow(t.Context(), query, schema, role).Scan(&got))
	if got != strings.Join(want, " ") {
		t.Errorf("in schema %s, %s has privileges on %q, want %q", schema, role, got, want)
	}
}

// Supabase's default privileges give every new table to the roles anon and authenticated, which its HTTP API serves.
func TestSupabaseRolesGetNoPrivileges(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	owner := urlFor("owner", s.Addr()) // as on Supabase, not a superuser
	execute(t, s.URL(), "CREATE ROLE owner LOGIN", "CREATE ROLE service_role", "CREATE ROLE anon LOGIN")
	roles := []string{"anon"}
	previous := "none"
	newSchema := func(name string) { // which replaces the previous one, because a client creates no second store
		execute(t, s.URL(), "DROP SCHEMA IF EXISTS "+previous+" CASCADE", "CREATE SCHEMA "+name+" AUTHORIZATION owner")
		previous = name
		grantees := strings.Join(roles, ", ") + ", service_role"
		execute(t, owner,
			"ALTER DEFAULT PRIVILEGES IN SCHEMA "+name+" GRANT ALL ON TABLES TO "+grantees,
			"ALTER DEFAULT PRIVILEGES IN SCHEMA "+name+" GRANT ALL ON SEQUENCES TO "+grantees,
			"CREATE TABLE "+name+".orders ()")
	}
	// The application's own table keeps its grants, and so does every other role.
	wantPrivate := func(schema string, created ...string) {
		t.Helper()
		for _, role := range roles {
			wantPrivileges(t, s.URL(), schema, role, "orders")
		}
		wantPrivileges(t, s.URL(), schema, "service_role", append(created, "orders")...)
	}
	applyScript := func(url, connectAs string) {
		script, err := pglock.Script(url)
		must(t, err)
		file := filepath.Join(s.Dir, "script.sql")
		must(t, os.WriteFile(file, []byte(script), 0o644))
		must(t, s.Run("psql", "--set=ON_ERROR_STOP=1", "--file="+file, connectAs))
	}
	ofClient := []string{"holdfast_alive", "holdfast_epoch", "holdfast_locks", "holdfast_once", "holdfast_tokens"}
	ofScript := slices.Insert(slices.Clone(ofClient), 2, "holdfast_fence")

	newSchema("one_role")
	wantResult(t, openRunner(t, owner+"?schema=one_role"), "key", "receipt", "receipt")
	wantPrivate("one_role", ofClient...)

	execute(t, s.URL(), "CREATE ROLE authenticated")
	roles = append(roles, "authenticated")
	newSchema("client")
	wantResult(t, openRunner(t, owner+"?schema=client"), "key", "receipt", "receipt")
	wantPrivate("client", ofClient...)

	// The grants on existing tables may be deliberate, so they outlast an upgrade by a client or by the script.
	execute(t, owner, "GRANT SELECT ON ALL TABLES IN SCHEMA client TO anon",
		"GRANT USAGE ON client.holdfast_tokens TO anon")
	installOtherRevision(t, owner+"?search_path=client", "")
	openRunner(t, owner+"?schema=client")
	applyScript(owner+"?schema=client", owner)
	wantPrivileges(t, s.URL(), "client", "anon", append(ofClient, "orders")...)

	newSchema("script")
	applyScript(owner+"?schema=script", owner)
	wantPrivate("script", ofScript...)

	newSchema("script_on_path")
	applyScript(owner, owner+"?options=-csearch_path%3Dscript_on_path")
	wantPrivate("script_on_path", ofScript...)

	newSchema("migration")
	_, err := once.NewSQLStore(t.Context(), openDB(t, owner+"?search_path=migration"))
	must(t, err)
	execute(t, owner+"?search_path=migration", fence.PostgresSchema)
	wantPrivate("migration", "holdfast_fence", "holdfast_once")

	// Elsewhere, a role with one of those names may be Holdfast's own user.
	anon := urlFor("anon", s.Addr())
	newSchema("granted")
	applyScript(anon+"?schema=granted", owner)
	wantResult(t, openRunner(t, anon+"?schema=granted"), "key", "receipt", "receipt")
	execute(t, s.URL(), "DROP SCHEMA granted CASCADE", "CREATE SCHEMA owned AUTHORIZATION anon")
	wantResult(t, openRunner(t, anon+"?schema=owned"), "key", "receipt", "receipt")
}
