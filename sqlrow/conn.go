package sqlrow

import (
	"cmp"
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"fmt"

	"github.com/holdfast-go/holdfast/driver"
)

// Conn pairs a transaction, connection or pool with its SQL dialect. Create one with [MySQL], [Postgres] or [Pgx],
// none of which contacts the server:
//
//	sqlrow.MySQL(tx)                       // *sql.Tx or *sqlx.Tx
//	sqlrow.Postgres(tx.Statement.ConnPool) // *gorm.DB in a transaction, with or without PrepareStmt
//	sqlrow.Pgx(tx)                         // pgx.Tx
type Conn struct {
	source   any
	postgres bool
	exec     func(ctx context.Context, query string, args ...any) (sql.Result, error)
	queryRow func(ctx context.Context, query string, args ...any) Row
}

// Row is the result of a single-row query, such as a [*sql.Row] or a pgx.Row.
type Row interface {
	Scan(dest ...any) error
}

// Querier is implemented by the transactions, connections and pools of database/sql, sqlx and GORM.
type Querier interface {
	Execer
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// PgxQuerier is implemented by pgx.Tx, *pgx.Conn and *pgxpool.Pool. The type parameters stand for pgconn.CommandTag
// and pgx.Row, so that this package need not import pgx. The compiler infers them.
type PgxQuerier[Tag any, R Row] interface {
	Exec(ctx context.Context, query string, args ...any) (Tag, error)
	QueryRow(ctx context.Context, query string, args ...any) R
}

// MySQL returns a Conn for q, which must be connected to MySQL or MariaDB.
func MySQL(q Querier) Conn { return newConn(q, false) }

// Postgres returns a Conn for q, which must be connected to PostgreSQL.
func Postgres(q Querier) Conn { return newConn(q, true) }

func newConn(q Querier, postgres bool) Conn {
	return Conn{
		source: q, postgres: postgres, exec: q.ExecContext,
		queryRow: func(ctx context.Context, query string, args ...any) Row {
			rows, err := q.QueryContext(ctx, query, args...)
			return firstRow{rows, err}
		},
	}
}

// Pgx returns a Conn for a native pgx transaction, connection or pool.
func Pgx[Tag interface{ RowsAffected() int64 }, R Row](q PgxQuerier[Tag, R]) Conn {
	return Conn{
		source: q, postgres: true,
		exec: func(ctx context.Context, query string, args ...any) (sql.Result, error) {
			tag, err := q.Exec(ctx, query, args...)
			return sqldriver.RowsAffected(tag.RowsAffected()), err
		},
		queryRow: func(ctx context.Context, query string, args ...any) Row { return q.QueryRow(ctx, query, args...) },
	}
}

// ExecContext executes a statement written in the server's dialect.
func (c Conn) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	return c.exec(ctx, query, args...)
}

// QueryRowContext executes a query written in the server's dialect. The caller must call the row's Scan method, which
// reports any error, including one that matches [sql.ErrNoRows].
func (c Conn) QueryRowContext(ctx context.Context, query string, args ...any) Row {
	return c.queryRow(ctx, query, args...)
}

// IsPostgres reports whether c uses the PostgreSQL dialect.
func (c Conn) IsPostgres() bool { return c.postgres }

// RequireTx returns an error matching [driver.ErrInvalid] unless c was created from a transaction, which it recognizes
// by its Commit method.
func (c Conn) RequireTx() error {
	switch c.source.(type) {
	case interface{ Commit() error }, interface{ Commit(context.Context) error }:
		return nil
	}
	return fmt.Errorf("%w argument: got %T, but a transaction is required", driver.ErrInvalid, c.source)
}

// firstRow stands in for [sql.Row]. With PrepareStmt, GORM's QueryRowContext discards a failure to prepare the query
// and returns a row that panics when scanned.
type firstRow struct {
	rows *sql.Rows
	err  error
}

func (r firstRow) Scan(dest ...any) error {
	if r.err != nil {
		return r.err
	}
	err := sql.ErrNoRows
	if r.rows.Next() {
		err = r.rows.Scan(dest...)
	}
	return cmp.Or(r.rows.Close(), r.rows.Err(), err)
}
