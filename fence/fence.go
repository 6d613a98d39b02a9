// Package fence lets a resource refuse the writes of an old lock holder.
//
// A process can be stopped right before it writes, for longer than its lock lasts. When it goes on, another holds the
// lock and has written. Only the resource can notice that: each grant of a name has a larger token than the one before
// ([holdfast.Lease.Token]), so it refuses a token that is smaller than the largest it has seen.
//
//	err := sqlrow.Tx(ctx, db, nil, func(tx *sql.Tx) error {
//		if err := fence.SQL(ctx, tx, lease.Name(), lease.Token()); err != nil {
//			return err // ErrStale: another has written since
//		}
//		_, err := tx.ExecContext(ctx, "UPDATE …")
//		return err
//	})
//
// [Handler] does it for an HTTP server, and [redislock.Store.Fenced] for a write to Redis. Take tokens of exclusive
// locks only.
//
// [redislock.Store.Fenced]: https://pkg.go.dev/github.com/holdfast-go/holdfast/store/redislock#Store.Fenced
package fence

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/sqldialect"
)

// ErrStale says that the resource has seen a larger token: the lock was lost, and a later holder has written.
var ErrStale = errors.New("the lock was lost: a later holder has written")

// Schema makes the table that [SQL] uses, in MySQL, MariaDB and PostgreSQL.
const Schema = `CREATE TABLE IF NOT EXISTS holdfast_fence (name VARCHAR(255) PRIMARY KEY, token BIGINT NOT NULL)`

const insert = `INSERT INTO holdfast_fence (name, token) VALUES (?, ?) ON DUPLICATE KEY UPDATE
	token = CASE WHEN VALUES(token) > holdfast_fence.token THEN VALUES(token) ELSE holdfast_fence.token END`

// Check fails with [ErrStale] if a transaction with a larger token for name was committed before; then roll back. Else tx
// may write: other transactions that ask for name wait for its end. Call it first in the transaction. The table of
// [Schema] keeps a row for each name.
func Check(ctx context.Context, tx *sql.Tx, name string, token uint64) error {
	translate, err := sqldialect.Translator(ctx, tx)
	if err != nil {
		return err
	}
	name = driver.EscapeName(name, 255)
	if _, err := tx.ExecContext(ctx, translate(insert), name, token); err != nil {
		return err
	}
	return CheckColumn(ctx, tx, token, "holdfast_fence", "token", translate("name = ?"), name)
}

// CheckColumn is [SQL] with a BIGINT column of the program's own table in place of a table of ours. It keeps the largest
// token in the row that the condition where finds:
//
//	err := fence.Column(ctx, tx, lease.Token(), "items", "lock_token", "id = ?", 7)
//
// If there is no such row, that is [sql.ErrNoRows]. table, column and where are put into the statement as they are.
func CheckColumn(ctx context.Context, tx *sql.Tx, token uint64, table, column, where string, args ...any) error {
	if token == 0 {
		return fmt.Errorf("%w fencing token 0: the lock store has no tokens", driver.ErrInvalid)
	}
	var newest sql.Null[uint64]
	row := tx.QueryRowContext(ctx, "SELECT "+column+" FROM "+table+" WHERE "+where+" FOR UPDATE", args...)
	if err := row.Scan(&newest); err != nil {
		return err
	}
	switch {
	case newest.V > token:
		return ErrStale
	case newest.V == token:
		return nil
	}
	_, err := tx.ExecContext(ctx, fmt.Sprintf("UPDATE %s SET %s = %d WHERE %s", table, column, token, where), args...)
	return err
}
