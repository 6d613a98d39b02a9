package pglock

import (
	"cmp"
	"regexp"

	"github.com/holdfast-go/holdfast/fence"
	"github.com/holdfast-go/holdfast/internal/driverkit/sqldialect"
	"github.com/holdfast-go/holdfast/once"
)

// privileges returns what a user needs for the full class. The qualifier precedes each object's name.
func privileges(schema, qualifier string) []string {
	return []string{
		"USAGE ON SCHEMA " + quoteIdentifier(schema),
		"UPDATE ON " + qualifier + "holdfast_tokens",
		"SELECT, INSERT, UPDATE, DELETE ON " + qualifier + "holdfast_locks",
		"SELECT, INSERT, UPDATE ON " + qualifier + "holdfast_epoch, " + qualifier + "holdfast_alive",
	}
}

// userPattern matches a connection string that names a user. For any other, pgx assumes the user of this process.
var userPattern = regexp.MustCompile(`://[^/?:@][^/?]*@|\buser\s*=`)

// Script returns what "holdfast schema" prints: a script that creates the lock tables with their sequence and
// functions, and the tables of packages once and fence. It grants their use to the user in connString. If that names no
// user, the grants are comments. The tables go into the schema of its schema parameter, which must exist, or else into
// the current one. With that parameter, the script is one transaction.
//
// It is safe to apply repeatedly, and while locks are held. It keeps the functions of a later release, and fails if the
// lock table has a newer format. Supabase's roles anon and authenticated get no privileges on the lock tables and the
// sequence that it creates.
//
// Script does not contact the server. It returns ErrInvalid for a bad connection string.
func Script(connString string) (string, error) {
	cfg, err := parseConnString(connString)
	if err != nil {
		return "", err
	}
	script := lockSchema() + once.PostgresSchema + fence.PostgresSchema
	var user string
	if userPattern.MatchString(connString) {
		user = quoteIdentifier(cfg.pool.ConnConfig.User)
	}
	needed := append(privileges(cmp.Or(cfg.schema, "public"), ""),
		"SELECT, INSERT, UPDATE, DELETE ON holdfast_once",
		"SELECT, INSERT, UPDATE ON holdfast_fence")
	script += "\n" + sqldialect.GrantScript(needed, user)
	if cfg.schema != "" {
		// Behind a pooler, a setting for the session could miss the next statement, and would reach other clients.
		script = "BEGIN;\nSET LOCAL search_path = " + quoteIdentifier(cfg.schema) + ";\n" + script + "COMMIT;\n"
	}
	return script, nil
}
