package mysqllock

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/format"
)

// A locker is a kind of server lock that belongs to a connection.
type locker interface {
	// lock waits for the lock and returns the fencing token. If the lock is taken or the view is stale, it returns
	// ErrHeld or errStaleView, and leaves the connection ready for reuse.
	lock(ctx context.Context, conn *sql.Conn, a lockAttempt) (uint64, error)

	// unlockSQL returns the statements that release the lock and prepare the connection for reuse.
	unlockSQL(name string) string

	// checkBlocking returns errTableLocked if the held lock is blocking a dump.
	checkBlocking(ctx context.Context, conn *sql.Conn) error
}

// A lockAttempt is the input of a locker.
type lockAttempt struct {
	*driver.Request
	settings    string // a list of SQL assignments to apply
	isCurrent   string // the SQL condition that verifies the client's view
	waitSeconds int
}

// verifySQL returns a statement that sets @holdfast_current. It must run outside a transaction, which would otherwise
// keep a snapshot and a lock on holdfast_epoch for as long as the hold lasts.
func (a lockAttempt) verifySQL() string {
	return "SELECT " + a.isCurrent + " INTO @holdfast_current; "
}

// waitTag returns the SQL comment that identifies the statement of r in the process list.
func waitTag(r *driver.Request) string { return "/* holdfast " + format.EscapeName(r.ID(), 64) + " */" }

// runLock runs statements that set @holdfast to 1 if they obtain a lock. It returns the fencing token, or ErrHeld if
// they did not. The clock and the server's role are fixed when a statement starts, so a final statement in the same
// round trip reads them after the wait.
func runLock(ctx context.Context, conn *sql.Conn, statements string) (token uint64, err error) {
	var isCurrent, locked bool
	query := statements + "; SELECT @holdfast_current, @holdfast <=> 1, " + nowSQL + ", " + readOnlySQL
	err = queryPrimary(ctx, conn, query, &isCurrent, &locked, &token)
	switch {
	case err != nil:
		return 0, err
	case !isCurrent:
		return 0, errStaleView
	case !locked:
		return 0, driver.ErrHeld
	}
	return token, nil
}

// namedLocker uses GET_LOCK, whose names are case-insensitive and limited to 64 characters.
type namedLocker struct{}

func (namedLocker) lock(ctx context.Context, conn *sql.Conn, a lockAttempt) (uint64, error) {
	settings := a.settings + ","
	if a.waitSeconds > 0 {
		settings = a.settings + "; SET " + waitTag(a.Request) // statement timeouts take effect from the next statement
	}
	return runLock(ctx, conn, a.verifySQL()+fmt.Sprintf("SET %s @holdfast = IF(@holdfast_current, GET_LOCK('%s', %d), 0)",
		settings, format.EscapeName(a.Name, 64), a.waitSeconds))
}

func (namedLocker) unlockSQL(name string) string {
	return "SET @holdfast = RELEASE_LOCK('" + format.EscapeName(name, 64) + "'), wait_timeout = DEFAULT"
}

func (namedLocker) checkBlocking(context.Context, *sql.Conn) error { return nil }

// rollbackSQL ends a transaction regardless of the server's completion_type.
const rollbackSQL = "ROLLBACK AND NO CHAIN NO RELEASE"

// rowLocker uses SELECT FOR UPDATE on a row per lock, in a transaction that lasts as long as the hold.
type rowLocker struct{ database *database }

// isolationSQL returns a statement that sets the isolation level of the next transaction.
//
// That is READ COMMITTED, which has no gap locks. At REPEATABLE READ, a locked row gets one when its page splits, and
// then blocks the first use of the neighboring names for as long as it is held. Only a server with
// binlog_format=STATEMENT has to live with that, because it rejects a locking read at READ COMMITTED.
func (l rowLocker) isolationSQL() string {
	return "SET @@" + l.database.isolationVariable +
		" = IF(@@log_bin AND @@binlog_format = 'STATEMENT', 'REPEATABLE-READ', 'READ-COMMITTED'); "
}

func (l rowLocker) lock(ctx context.Context, conn *sql.Conn, a lockAttempt) (uint64, error) {
	// First find out whether the row exists. At REPEATABLE READ, a locking read of a missing row would lock the gap
	// around it until the rollback, and so block the first use of other names.
	row := "FROM holdfast_rows WHERE name = " + literal(a.Name)
	statements := a.verifySQL() + "SELECT COUNT(*) INTO @holdfast_exists " + row + "; "
	statements += l.isolationSQL()
	statements += fmt.Sprintf("SET %s, innodb_lock_wait_timeout = %d, @holdfast = 0; START TRANSACTION; "+
		"SELECT %s 1 INTO @holdfast %s AND @holdfast_exists AND @holdfast_current FOR UPDATE",
		a.settings, max(a.waitSeconds, 1), waitTag(a.Request), row)
	if a.waitSeconds == 0 {
		statements += " NOWAIT"
	}
	for {
		token, err := runLock(ctx, conn, statements)
		if hasCode(err, codeLockWaitTimeout, codeNoWait) {
			// A table lock causes the same error as a row lock, but also blocks a statement that matches no rows.
			_, err := conn.ExecContext(ctx,
				rollbackSQL+"; "+a.verifySQL()+"SELECT 1 FROM holdfast_rows WHERE FALSE FOR UPDATE")
			return 0, cmp.Or(err, driver.ErrHeld)
		}
		if errors.Is(err, errStaleView) {
			_, rollbackErr := conn.ExecContext(ctx, rollbackSQL)
			return 0, cmp.Or(rollbackErr, err)
		}
		if !errors.Is(err, driver.ErrHeld) {
			return token, err
		}
		// The row does not exist. The insert times out if another client creates and locks it first.
		_, err = conn.ExecContext(ctx, rollbackSQL+"; SET innodb_lock_wait_timeout = 1; "+
			"INSERT IGNORE INTO holdfast_rows (name) SELECT "+literal(a.Name)+" FROM DUAL WHERE "+writableSQL)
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
