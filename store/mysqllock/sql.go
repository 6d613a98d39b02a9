package mysqllock

import (
	"context"
	"database/sql"
	"encoding/hex"
	"strings"
)

const (
	// nowSQL is the time at which the statement started, in Unix microseconds. It is independent of the time zone.
	nowSQL = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))"

	// readOnlySQL is true on a replica or a demoted primary. Some MariaDB versions report read_only as a string.
	readOnlySQL = "(CONCAT(@@read_only) NOT IN ('0', 'OFF') OR @@innodb_read_only)"

	// writableSQL is a condition of every write, because privileged users are exempt from read_only. It is also true in
	// a replication thread, which has no client host, so that statement-based replication applies the write.
	writableSQL = "((NOT " + readOnlySQL + ") OR IFNULL(USER(), '@') NOT LIKE '%@_%')"
)

// literal returns s as a hexadecimal SQL literal. Unlike a quoted string, it is independent of the connection's
// character set and SQL mode. Unlike a placeholder, it needs no round trip to prepare the statement.
func literal(s string) string { return "x'" + hex.EncodeToString([]byte(s)) + "'" }

// quoteName returns s as a quoted identifier.
func quoteName(s string) string { return "`" + strings.ReplaceAll(s, "`", "``") + "`" }

// checkWritable returns errReadOnly if conn leads to a read-only server.
func checkWritable(ctx context.Context, conn *sql.Conn) error {
	return queryPrimary(ctx, conn, "SELECT "+readOnlySQL)
}

// queryPrimary runs a single-row query whose last column is readOnlySQL, and scans the other columns into dest. It
// returns errReadOnly if the server is read-only.
func queryPrimary(ctx context.Context, conn *sql.Conn, query string, dest ...any) error {
	var readOnly bool
	if err := conn.QueryRowContext(ctx, query).Scan(append(dest, &readOnly)...); err != nil {
		return err
	}
	if readOnly {
		return errReadOnly
	}
	return nil
}

// forEachRow runs query and calls scan for each row.
func forEachRow(ctx context.Context, conn *sql.Conn, query string, scan func(*sql.Rows) error) error {
	rows, err := conn.QueryContext(ctx, query)
	if err != nil {
		return err
	}
	defer rows.Close() //nolint:errcheck // rows.Err reports failures
	for rows.Next() {
		if err := scan(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

// hasRows reports whether query returns any rows.
func hasRows(ctx context.Context, conn *sql.Conn, query string) (found bool, err error) {
	err = forEachRow(ctx, conn, query, func(*sql.Rows) error {
		found = true
		return nil
	})
	return found, err
}
