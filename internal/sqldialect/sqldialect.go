// Package sqldialect lets statements be written once, as MySQL and MariaDB want them, and be run by PostgreSQL too.
package sqldialect

import (
	"context"
	"database/sql"
	"regexp"
	"strconv"
	"strings"
)

// DB is a *sql.DB, *sql.Conn or *sql.Tx.
type DB interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// Translator asks the database what it is, and gives what turns statements into its own.
func Translator(ctx context.Context, db DB) (func(statement string) string, error) {
	var version string
	if err := db.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version); err != nil {
		return nil, err
	}
	if strings.Contains(version, "PostgreSQL") {
		return Postgres, nil
	}
	return func(statement string) string { return statement }, nil
}

var (
	words = strings.NewReplacer(
		"ON DUPLICATE KEY UPDATE", "ON CONFLICT (name) DO UPDATE SET",
		"UNIX_TIMESTAMP()", "CAST(EXTRACT(EPOCH FROM statement_timestamp()) AS BIGINT)",
		"@@autocommit", "true", "LONGBLOB", "BYTEA", " ENGINE=InnoDB", "")
	inserted = regexp.MustCompile(`VALUES\((\w+)\)`)
)

// Postgres translates a statement.
func Postgres(statement string) string {
	statement = inserted.ReplaceAllString(words.Replace(statement), "excluded.$1")
	for i := 1; strings.Contains(statement, "?"); i++ {
		statement = strings.Replace(statement, "?", "$"+strconv.Itoa(i), 1)
	}
	return statement
}
