// Package sqlrow changes rows that others change at the same time, in the program's own tables and with its own SQL.
// Where the thing to protect is a row, that is safer than a lock beside the database. It works with any driver of
// database/sql.
//
// With a row lock, which others wait for:
//
//	err := sqlrow.Tx(ctx, db, nil, func(tx *sql.Tx) error {
//		var stock int
//		err := tx.QueryRowContext(ctx, "SELECT stock FROM items WHERE id = ? FOR UPDATE", id).Scan(&stock)
//		if err != nil {
//			return err
//		}
//		_, err = tx.ExecContext(ctx, "UPDATE items SET stock = ? WHERE id = ?", stock-1, id)
//		return err
//	})
//
// With an optimistic update, which locks nothing while the program thinks:
//
//	err := sqlrow.Retry(ctx, func() error {
//		var stock, version int
//		err := db.QueryRowContext(ctx, "SELECT stock, version FROM items WHERE id = ?", id).Scan(&stock, &version)
//		if err != nil {
//			return err
//		}
//		return sqlrow.Update(ctx, db, "UPDATE items SET stock = ?, version = version + 1 WHERE id = ? AND version = ?",
//			stock-1, id, version)
//	})
package sqlrow

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// ErrConflict says that an update found no row: another has changed or deleted it since it was read. It is not
// holdfast.ErrConflict, which is about locks.
var ErrConflict = errors.New("the row was changed by another")

// attempts is how often something is tried. The pauses between them are about 2 seconds together.
const attempts = 20

// Execer runs statements, as a *sql.DB, a *sql.Conn and a *sql.Tx do.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Tx runs fn in a transaction, which is committed if fn returns nil and else rolled back. After a deadlock or a
// serialization failure it runs fn again in a new transaction, at most 20 times in all, which takes about 2 seconds
// longer than the statements. So fn must return the errors of its statements, wrapped if it likes, and change nothing
// outside the transaction. opts may be nil.
//
// It knows such a failure in PostgreSQL, CockroachDB, MySQL and MariaDB. A lock wait that ran out is none.
//
// If the connection breaks during the commit, Tx fails, and the transaction may have been committed or not.
func Tx(ctx context.Context, db *sql.DB, opts *sql.TxOptions, fn func(tx *sql.Tx) error) error {
	return repeat(ctx, rolledBack, func() error {
		tx, err := db.BeginTx(ctx, opts)
		if err != nil {
			return err
		}
		defer tx.Rollback() //nolint:errcheck // it does nothing after a commit
		if err := fn(tx); err != nil {
			return err
		}
		return tx.Commit()
	})
}

// Update runs a statement that changes a row only if it is still as it was read. If it changes none, that is
// [ErrConflict].
//
// The statement should set something new each time, such as version = version + 1: MySQL and MariaDB do not count
// rows that an UPDATE leaves as they were, unless the data source name has clientFoundRows=true.
func Update(ctx context.Context, db Execer, query string, args ...any) error {
	result, err := db.ExecContext(ctx, query, args...)
	if err != nil {
		return err
	}
	n, err := result.RowsAffected()
	if err == nil && n == 0 {
		return ErrConflict
	}
	return err
}

// Retry calls fn, which reads a row and updates it, again after [ErrConflict] and after what [Tx] repeats, at most 20
// times in all. The last error is returned.
//
// Do not call it within a transaction, which may go on reading the old row. Around one it is right, also around one of
// another library, such as GORM or pgx.
func Retry(ctx context.Context, fn func() error) error {
	return repeat(ctx, func(err error) bool { return errors.Is(err, ErrConflict) || rolledBack(err) }, fn)
}

// repeat calls fn until it gives nil or an error that is not to be repeated.
func repeat(ctx context.Context, again func(error) bool, fn func() error) error {
	pause := 2 * time.Millisecond
	for i := 1; ; i++ {
		err := fn()
		switch {
		case err == nil || !again(err):
			return err
		case i == attempts:
			return fmt.Errorf("given up after %d attempts: %w", attempts, err)
		case !driver.SleepJitter(ctx, pause):
			return fmt.Errorf("%w: %w", ctx.Err(), err)
		}
		pause = min(2*pause, 200*time.Millisecond)
	}
}

// mysqlErrors are those after which a transaction is to be repeated. The driver has them as a number in its own type:
// 1213 a deadlock, 1020 a row that has changed since the snapshot (MariaDB).
var mysqlErrors = regexp.MustCompile(`\bError (1020|1213)\b`)

// rolledBack tells whether err ended a transaction that may succeed if it is repeated.
func rolledBack(err error) bool {
	if e, ok := errors.AsType[interface {
		error
		SQLState() string
	}](err); ok {
		return e.SQLState() == "40001" || e.SQLState() == "40P01"
	}
	return mysqlErrors.MatchString(err.Error())
}
