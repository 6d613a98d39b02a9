//go:build upgrade && linux

package upgrade_test

import (
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
)

// A database is a server that runs stored routines.
type database struct {
	adminURL    string
	userURL     string   // of the user app, who has only what holdfast schema grants
	shell       []string // the command that runs a script from its standard input, as the administrator
	routinesSQL string   // selects one word for each routine, made of its name and a digest of its body
}

var databases = map[string]func(*testing.T) *database{
	"PostgreSQL": startPostgres,
	"MySQL":      func(t *testing.T) *database { return startMySQL(t, mysqltest.Start) },
	"MariaDB":    func(t *testing.T) *database { return startMySQL(t, mysqltest.StartMariaDB) },
}

func startPostgres(t *testing.T) *database {
	s, err := pgtest.Start()
	storetest.Must(t, err)
	t.Cleanup(s.Close)
	return &database{
		adminURL: s.URL(),
		userURL:  "postgres://app@" + s.Addr() + "/postgres",
		shell:    []string{"psql", "--set=ON_ERROR_STOP=1", "--tuples-only", s.URL()},
		routinesSQL: `SELECT proname || ':' || md5(regexp_replace(prosrc, '-- [^\n]*|\s', '', 'g'))
			FROM pg_proc WHERE proname LIKE 'holdfast%'`,
	}
}

func startMySQL(t *testing.T, start func(...string) (*mysqltest.Server, error)) *database {
	s, err := start()
	storetest.Must(t, err)
	t.Cleanup(s.Close)
	return &database{
		adminURL: s.URL(),
		userURL:  "mysql://app@" + s.Addr() + "/test",
		shell: []string{
			"mariadb", "--no-defaults", "--skip-column-names", "--host=127.0.0.1", "--port=" + strconv.Itoa(s.Port),
			"--user=root", "test",
		},
		routinesSQL: `SELECT CONCAT(routine_name, ':', SHA2(REGEXP_REPLACE(routine_definition, '-- [^\n]*|\\s', ''), 256))
			FROM information_schema.routines WHERE routine_name LIKE 'holdfast%'`,
	}
}

// run runs a script as the administrator, and returns its output.
func (d *database) run(t *testing.T, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), d.shell[0], d.shell[1:]...)
	cmd.Stdin = strings.NewReader(script)
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v: %s", cmd, err, output)
	}
	return string(output)
}

// applySchema runs the script that a version prints for the user app.
func (d *database) applySchema(t *testing.T, v *version) {
	t.Helper()
	c := &client{v, d.userURL}
	d.run(t, c.run(t, 0, "schema"))
}

func (d *database) routines(t *testing.T) []string {
	t.Helper()
	return strings.Fields(d.run(t, d.routinesSQL))
}

// lacks returns those of the given routines that are not installed.
func (d *database) lacks(t *testing.T, routines []string) []string {
	t.Helper()
	installed := d.routines(t)
	return slices.DeleteFunc(slices.Clone(routines), func(r string) bool { return slices.Contains(installed, r) })
}

// testRoutines checks that a database which the old version has set up gets the routines of a new one, in each way.
func testRoutines(t *testing.T, start func(*testing.T) *database, old, current *version) {
	fresh := start(t)
	(&client{current, fresh.adminURL}).run(t, 0, "run", "setup", "--", "true")
	want := fresh.routines(t)
	if len(want) == 0 {
		t.Fatal("found no routines in a new database")
	}
	for name, upgrade := range map[string]func(*testing.T, *database){
		"Script": func(t *testing.T, d *database) { d.applySchema(t, current) },
		"Run":    func(t *testing.T, d *database) { (&client{current, d.adminURL}).run(t, 0, "run", "new", "--", "true") },
		"Doctor": func(t *testing.T, d *database) { (&client{current, d.adminURL}).features(t) },
	} {
		t.Run(name, func(t *testing.T) {
			d := start(t)
			d.run(t, "CREATE USER app")
			d.applySchema(t, old)
			oldUser, newUser := &client{old, d.userURL}, &client{current, d.userURL}
			if len(d.lacks(t, want)) > 0 { // not every release changes a routine
				newUser.wantSchemaRefused(t, "run", "new", "--", "true")
				newUser.wantSchemaRefused(t, "doctor")
			}
			newUser.run(t, 0, "ls")

			handle := oldUser.detach(t, "kept")
			upgrade(t, d)
			(&client{old, d.adminURL}).run(t, 0, "run", "old", "--", "true") // must not undo the upgrade
			if missing := d.lacks(t, want); len(missing) > 0 {
				t.Errorf("after the upgrade, the database lacks %q", missing)
			}

			d.applySchema(t, current) // for the grants
			newUser.takeOver(t, "kept", handle)
			testExclusion(t, "both", newUser, oldUser)
		})
	}
}

// wantSchemaRefused checks that a command fails, and names the remedy for outdated routines.
func (c *client) wantSchemaRefused(t *testing.T, args ...string) {
	t.Helper()
	output, err := c.command(t, args...).CombinedOutput()
	if err == nil || !strings.Contains(string(output), "holdfast schema") {
		t.Errorf("%v: %q ended with %v and printed %q, want a failure that names holdfast schema", c, args, err, output)
	}
}
