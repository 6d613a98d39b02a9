package pglock

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-go/holdfast/internal/sqldialect"
)

const privilegesSQL = onPrimary + `
SELECT current_database(), current_user, bool_and(has_schema_privilege(n.oid, 'USAGE')), bool_and(CASE relkind
	WHEN 'S' THEN has_sequence_privilege(c.oid, 'UPDATE')
	ELSE writable AND has_table_privilege(c.oid, 'DELETE') END) FILTER (WHERE NOT epoch),
	count(*) FILTER (WHERE epoch AND writable) = 2,
	count(*) FILTER (WHERE epoch AND has_table_privilege(c.oid, 'SELECT')) = 2 AND (
		SELECT count(*) = 2 FROM pg_proc JOIN pg_namespace ON pg_namespace.oid = pronamespace
		WHERE nspname = $1 AND proname IN ('holdfast_timeline', 'holdfast_epoch_start')
			AND has_function_privilege(pg_proc.oid, 'EXECUTE')),
	EXISTS (SELECT FROM pg_tables WHERE schemaname = $1 AND tablename = 'holdfast_once'),
	ARRAY(SELECT format('%I(%s)', proname, oidvectortypes(proargtypes))
		FROM pg_proc JOIN pg_namespace ON pg_namespace.oid = pronamespace
		WHERE nspname = $1 AND proname = ANY ($2::text[]) AND NOT has_function_privilege(pg_proc.oid, 'EXECUTE')
		ORDER BY proname)
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, LATERAL (
	SELECT relname IN ('holdfast_epoch', 'holdfast_alive'), has_table_privilege(c.oid, 'SELECT')
		AND has_table_privilege(c.oid, 'INSERT') AND has_table_privilege(c.oid, 'UPDATE')
) AS relation (epoch, writable)
WHERE nspname = $1 AND relname IN ('holdfast_locks', 'holdfast_tokens', 'holdfast_epoch', 'holdfast_alive')`

// checkPrivileges returns an error if the user cannot access the schema. Missing write privileges only cause a
// warning, so that a monitoring user can list locks.
func (s *store) checkPrivileges(ctx context.Context, conn *pgx.Conn) error {
	var name, user string
	var canAccess, canLock, hasResults bool
	var deniedFunctions []string // each with its argument types
	row := conn.QueryRow(ctx, privilegesSQL, s.schema, functionNames())
	err := row.Scan(&name, &user, &canAccess, &canLock, &s.tracksEpoch, &s.readsEpoch, &hasResults, &deniedFunctions)
	if err != nil {
		return classify(err)
	}
	s.info.Location = fmt.Sprintf("database %s, schema %s", name, s.schema)
	schema := quoteIdentifier(s.schema)
	needed := append([]string{"USAGE ON SCHEMA " + schema}, privileges(schema+".")...)
	if !hasResults { // the first use of once creates that table, and a GRANT on it would fail until then
		needed = needed[:len(needed)-1]
	}
	if len(deniedFunctions) > 0 {
		needed = append(needed, "EXECUTE ON FUNCTION "+schema+"."+strings.Join(deniedFunctions, ", "+schema+"."))
	}
	grant := strings.Join(sqldialect.Grants(needed, quoteIdentifier(user)), "; ")
	if !canAccess {
		return fmt.Errorf("the lock table is in schema %q, which user %q cannot access; for separate locks, "+
			"create a schema and run \"holdfast schema\" with schema=NAME; to share the locks, "+
			"ask an administrator to run: %s", s.schema, user, grant)
	}
	switch {
	case !canLock || slices.ContainsFunc(deniedFunctions, isEssential):
		s.missingGrant = grant
		s.warn("User %q cannot acquire locks. Ask an administrator to run: %s", user, grant)
	case len(deniedFunctions) > 0:
		s.warn("User %q may not execute all of Holdfast's functions, which slows down locks under load. "+
			"Ask an administrator to run: %s", user, grant)
	}
	if canLock && !s.tracksEpoch {
		s.warnOfNoPauses(sqldialect.NoEpochWarning(grant + ";"))
	}
	return nil
}

// isEssential reports whether locks can fail without the function that has the given signature.
func isEssential(signature string) bool {
	name, _, _ := strings.Cut(signature, "(")
	return !slices.Contains([]string{"holdfast_take", "holdfast_give_back", "holdfast_sweep"}, name)
}
