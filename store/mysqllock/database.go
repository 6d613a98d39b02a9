package mysqllock

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/once"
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

// A database is the part of a store that is common to all modes.
type database struct {
	db     *sql.DB
	ownsDB bool
	mode   string
	schema string // the statements that create the mode's tables
	info   driver.Info

	// The remaining fields are set by checkServer.
	name    string // the default database
	mariaDB bool
}

// Info implements [driver.Store].
func (d *database) Info() driver.Info { return d.info }

// Results returns a result store for package once in the same database.
func (d *database) Results(ctx context.Context) (once.ResultStore, error) {
	return once.NewSQLStore(ctx, d.db)
}

// Close implements [driver.Store].
func (d *database) Close() error {
	if d.ownsDB {
		_ = d.db.Close() // fails only for connections that are already broken
	}
	return nil
}

// do calls op with a pooled connection and a context that is limited to the request timeout. It may call op more
// than once, and returns a classified error.
func (d *database) do(ctx context.Context, op func(context.Context, *sql.Conn) error) error {
	conn, err := d.checkOut(ctx, driver.RequestTimeout, op)
	if conn != nil {
		_ = conn.Close()
	}
	return err
}

// unresponsiveAfter is how long a request must go unanswered before its timeout counts against the server.
const unresponsiveAfter = 200 * time.Millisecond

// checkOut is like do but leaves the connection for the caller to close. The connection is nil unless the error is
// nil, ErrHeld or ErrLost.
func (d *database) checkOut(
	ctx context.Context, timeout time.Duration, op func(context.Context, *sql.Conn) error,
) (*sql.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for retried := false; ; retried = true {
		conn, err := d.db.Conn(ctx)
		if err != nil {
			if pool := d.db.Stats(); pool.MaxOpenConnections > 0 && pool.InUse >= pool.MaxOpenConnections {
				err = fmt.Errorf("all %d connections are in use (raise max_conns or SetMaxOpenConns): %w", pool.InUse, err)
			}
			return nil, classify(err)
		}
		sent := driver.Now()
		err = classify(d.run(ctx, conn, op))
		if err == nil || errors.Is(err, driver.ErrHeld) || errors.Is(err, driver.ErrLost) {
			return conn, err
		}
		discard(conn)

		// With rejectReadOnly, go-sql-driver/mysql reports a read-only server as ErrBadConn.
		demoted := errors.Is(err, errReadOnly) || errors.Is(err, sqldriver.ErrBadConn)
		if demoted || errors.Is(err, context.DeadlineExceeded) && driver.Now().Sub(sent) > unresponsiveAfter {
			d.discardIdle()
		}
		if !demoted || retried {
			return nil, err
		}
	}
}

// run calls op, and calls it again after a write conflict or after creating a missing table.
func (d *database) run(ctx context.Context, conn *sql.Conn, op func(context.Context, *sql.Conn) error) error {
	for created := false; ; {
		switch err := op(ctx, conn); {
		case hasCode(err, codeDeadlock, codeCertificationFailed) && driver.SleepJitter(ctx, time.Millisecond):
		case hasCode(err, codeNoSuchTable) && !created:
			if err := d.createTables(ctx, conn); err != nil {
				return err
			}
			created = true
		default:
			return err
		}
	}
}

func (d *database) createTables(ctx context.Context, conn *sql.Conn) error {
	if err := checkWritable(ctx, conn); err != nil {
		return err
	}
	for statement := range strings.SplitSeq(strings.TrimSuffix(d.schema, ";\n"), ";\n") {
		if _, err := conn.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("create lock table: %w (ask an administrator to run: %s)",
				err, strings.Join(strings.Fields(d.schema), " "))
		}
	}
	return nil
}

// discardIdle closes the pool's idle connections, which may all lead to a former primary. It does not change the
// pool's settings, because the pool may belong to the application.
func (d *database) discardIdle() {
	// Conn blocks only if another goroutine takes the last idle connection first.
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	for n := d.db.Stats().Idle; n > 0 && d.db.Stats().Idle > 0; n-- {
		conn, err := d.db.Conn(ctx)
		if err != nil {
			return
		}
		discard(conn)
	}
}

// discard closes conn instead of returning it to the pool.
func discard(conn *sql.Conn) { _ = conn.Raw(func(any) error { return sqldriver.ErrBadConn }) }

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
