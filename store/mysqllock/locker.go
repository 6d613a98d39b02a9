package mysqllock

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/holdfast-go/holdfast/driver"
)

// A locker is a kind of server lock that belongs to a connection.
type locker interface {
	// lock applies the settings, a list of SQL assignments, and waits up to waitSeconds for the lock. It returns the
	// fencing token. If the lock is taken, it returns ErrHeld and leaves the connection ready for reuse.
	lock(ctx context.Context, conn *sql.Conn, r *driver.Request, settings string, waitSeconds int) (uint64, error)

	// unlockSQL returns the statements that release the lock and prepare the connection for reuse.
	unlockSQL(name string) string

	// checkBlocking returns errTableLocked if the held lock is blocking a dump.
	checkBlocking(ctx context.Context, conn *sql.Conn) error
}

// waitTag returns the SQL comment that identifies the statement of r in the process list.
func waitTag(r *driver.Request) string { return "/* holdfast " + driver.EscapeName(r.ID(), 64) + " */" }

// runLock runs statements that set @holdfast to 1 if they obtain a lock. It returns the fencing token, or ErrHeld if
// they did not. The clock and the server's role are fixed when a statement starts, so a final statement in the same
// round trip reads them after the wait.
func runLock(ctx context.Context, conn *sql.Conn, statements string) (token uint64, err error) {
	var locked bool
	err = queryPrimary(ctx, conn, statements+"; SELECT @holdfast <=> 1, "+nowSQL+", "+readOnlySQL, &locked, &token)
	if err == nil && !locked {
		return 0, driver.ErrHeld
	}
	return token, err
}

// namedLocker uses GET_LOCK, whose names are case-insensitive and limited to 64 characters.
type namedLocker struct{}

func (namedLocker) lock(
	ctx context.Context, conn *sql.Conn, r *driver.Request, settings string, waitSeconds int,
) (uint64, error) {
	if waitSeconds > 0 {
		settings += "; SET " + waitTag(r) // statement timeouts take effect from the next statement
	} else {
		settings += ","
	}
	return runLock(ctx, conn,
		fmt.Sprintf("SET %s @holdfast = GET_LOCK('%s', %d)", settings, driver.EscapeName(r.Name, 64), waitSeconds))
}

func (namedLocker) unlockSQL(name string) string {
	return "SET @holdfast = RELEASE_LOCK('" + driver.EscapeName(name, 64) + "'), wait_timeout = DEFAULT"
}

func (namedLocker) checkBlocking(context.Context, *sql.Conn) error { return nil }

// rollbackSQL ends a transaction regardless of the server's completion_type.
const rollbackSQL = "ROLLBACK AND NO CHAIN NO RELEASE"

// rowLocker uses SELECT FOR UPDATE on a row per lock, in a transaction that lasts as long as the hold.
type rowLocker struct{}

func (rowLocker) lock(
	ctx context.Context, conn *sql.Conn, r *driver.Request, settings string, waitSeconds int,
) (uint64, error) {
	statements := fmt.Sprintf("SET %s, innodb_lock_wait_timeout = %d, @holdfast = 0; START TRANSACTION; "+
		"SELECT %s 1 INTO @holdfast FROM holdfast_rows WHERE name = %s FOR UPDATE",
		settings, max(waitSeconds, 1), waitTag(r), literal(r.Name))
	if waitSeconds == 0 {
		statements += " NOWAIT"
	}
	for {
		token, err := runLock(ctx, conn, statements)
		if hasCode(err, codeLockWaitTimeout, codeNoWait) {
			// A table lock causes the same error as a row lock, but also blocks a statement that matches no rows.
			_, err := conn.ExecContext(ctx, rollbackSQL+"; SELECT 1 FROM holdfast_rows WHERE FALSE FOR UPDATE")
			return 0, cmp.Or(err, driver.ErrHeld)
		}
		if !errors.Is(err, driver.ErrHeld) {
			return token, err
		}
		// The row does not exist. The insert times out if another client creates and locks it first.
		_, err = conn.ExecContext(ctx, rollbackSQL+"; SET innodb_lock_wait_timeout = 1; "+
			"INSERT IGNORE INTO holdfast_rows (name) SELECT "+literal(r.Name)+" FROM DUAL WHERE "+writableSQL)
		if err != nil && !hasCode(err, codeLockWaitTimeout) {
			return 0, err
		}
	}
}

func (rowLocker) unlockSQL(string) string { return rollbackSQL + "; SET wait_timeout = DEFAULT" }

// checkBlocking detects a dump whose LOCK TABLES is waiting for the holder's transaction. Meanwhile the dump blocks
// writes to the tables that it has already locked, and it waits forever if it is the holder's own job.
//
// Seeing another user's statement would require the PROCESS privilege. But a dump locks tables in alphabetical order,
// so it has opened holdfast_canary, which nothing else keeps open. A false alarm only delays the renewal.
func (rowLocker) checkBlocking(ctx context.Context, conn *sql.Conn) error {
	blocking, err := hasRows(ctx, conn,
		"SHOW OPEN TABLES WHERE `Table` = 'holdfast_canary' AND `Database` = DATABASE() AND In_use > 0")
	if blocking {
		return errTableLocked
	}
	return err
}
