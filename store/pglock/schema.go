package pglock

import (
	"context"
	_ "embed" // for Schema
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
)

// Schema is the SQL script that creates the lock table, the token sequence and their functions in the current schema.
// Opening a store runs it if they are missing. It is safe to run more than once.
//
//go:embed schema.sql
var Schema string

const catalogSQL = `
SELECT ARRAY(
		SELECT nspname::text FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
		WHERE relname IN ('holdfast_locks', 'holdfast_tokens') GROUP BY 1 HAVING count(*) = 2 ORDER BY 1),
	current_schemas(false)::text[], current_user,
	(SELECT source IN ('client', 'session') FROM pg_settings WHERE name = 'search_path')`

// A catalog describes the database's schemas as one connection sees them.
type catalog struct {
	installed    []string // the schemas that contain a lock table
	searchPath   []string
	user         string
	explicitPath bool // the client set search_path itself
}

func (c *catalog) read(ctx context.Context, conn *pgx.Conn) error {
	return classify(conn.QueryRow(ctx, catalogSQL).Scan(&c.installed, &c.searchPath, &c.user, &c.explicitPath))
}

// defaultSchema returns the schema to use if the connection string has no schema parameter. The default search path
// differs between users, so an existing lock table is preferred even if it is not on the path.
func (c *catalog) defaultSchema() (string, error) {
	for _, schema := range c.searchPath {
		// Skip the user's personal schema, which is not on other users' paths.
		if slices.Contains(c.installed, schema) && (c.explicitPath || schema != c.user) {
			return schema, nil
		}
	}
	switch {
	case len(c.installed) == 1 && !c.explicitPath:
		return c.installed[0], nil
	case len(c.installed) > 1 && !c.explicitPath:
		return "", fmt.Errorf("schemas %q each have a lock table; choose one with schema=NAME", c.installed)
	case len(c.searchPath) == 0:
		return "", errors.New("search_path contains no schema that this user can access; choose one with schema=NAME")
	}
	return c.searchPath[0], nil
}

// ensureSchema creates the lock table if necessary. It returns the table's schema and any other schemas that have a
// lock table. An empty requested name selects the default. After an error, the caller must close or release conn to
// end its transaction.
func ensureSchema(ctx context.Context, conn *pgx.Conn, requested string) (schema string, others []string, err error) {
	var c catalog
	locate := func() (found bool, err error) {
		if err := c.read(ctx, conn); err != nil {
			return false, err
		}
		if schema = requested; schema == "" {
			schema, err = c.defaultSchema()
		}
		others = slices.DeleteFunc(slices.Clone(c.installed), func(s string) bool { return s == schema })
		return len(others) < len(c.installed), err
	}
	if found, err := locate(); found || err != nil {
		return schema, others, err
	}

	// Check again under a lock, so that clients that start together create only one table.
	const beginSQL = `BEGIN ISOLATION LEVEL READ COMMITTED;
		SET LOCAL idle_in_transaction_session_timeout = '5s';
		SELECT pg_advisory_xact_lock(1752132708, 0)`
	if _, err := conn.Exec(ctx, beginSQL); err != nil {
		return "", nil, classify(err)
	}
	found, err := locate()
	if err != nil {
		return "", nil, err
	}
	script := "COMMIT"
	if !found {
		script = "SET LOCAL search_path = " + quoteIdentifier(schema) + ";" + Schema + script
	}
	if _, err := conn.Exec(ctx, script); err != nil {
		return "", nil, fmt.Errorf("create lock table in schema %q: %w (check that the schema exists, or ask an "+
			"administrator to run the output of `holdfast schema`)", schema, classify(err))
	}
	return schema, others, nil
}

func quoteIdentifier(name string) string { return pgx.Identifier{name}.Sanitize() }
