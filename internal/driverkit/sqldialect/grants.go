package sqldialect

import "strings"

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
