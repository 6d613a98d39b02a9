package sqldialect

import "strings"

// BeginCreate and EndCreate enclose PL/pgSQL statements that create Holdfast's tables or sequences in PostgreSQL, and
// make one statement of them. Neither adds a line, apart from the newline at the end.
//
// Supabase's default privileges grant every new table to the roles anon and authenticated, which its HTTP API serves to
// the public. So EndCreate revokes their privileges on what the enclosed statements have created. It leaves older
// tables alone, whose grants may be deliberate, and does not lock out an owner who has one of those names.
const (
	BeginCreate = "DO $create$ DECLARE " +
		"v_existing oid[] := ARRAY(SELECT oid FROM pg_class WHERE relname ~ '^holdfast_'); v_revoke text; BEGIN "
	EndCreate = " FOR v_revoke IN SELECT concat('REVOKE ALL ON ', c.oid::regclass, ' FROM ', r.rolname) " +
		"FROM pg_class c, pg_roles r " +
		"WHERE c.relname ~ '^holdfast_' AND c.relkind IN ('r', 'S') AND c.oid <> ALL (v_existing) " +
		"AND pg_get_userbyid(c.relowner) = current_user " + // another user may have just created it
		"AND r.rolname IN ('anon', 'authenticated') AND r.rolname <> current_user " +
		"LOOP EXECUTE v_revoke; END LOOP; END $create$;\n"
)

// GrantScript returns the part of a script that gives privileges, such as "SELECT ON t", to a quoted account. If that
// is empty, the statements are commented out, so that the script still runs.
func GrantScript(privileges []string, account string) string {
	if account == "" {
		return "-- Name a user in the store's URL to have these statements run for it:\n-- " +
			strings.Join(Grants(privileges, "USER"), ";\n-- ") + ";\n"
	}
	return strings.Join(Grants(privileges, account), ";\n") + ";\n"
}

// Grants returns a statement for each privilege, without a semicolon.
func Grants(privileges []string, account string) []string {
	statements := make([]string, len(privileges))
	for i, privilege := range privileges {
		statements[i] = "GRANT " + privilege + " TO " + account
	}
	return statements
}
