package main

import (
	"context"
	"database/sql"
	"errors"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/fence"
	"github.com/holdfast-go/holdfast/sqlrow"
)

var errSoldOut = errors.New("sold out")

// A shop sells one product. Each buy method returns nil if the buyer got an item.
type shop struct {
	db    *sql.DB
	locks *holdfast.Client
}

const selectStock = "SELECT stock FROM example_items WHERE id = 1"

// readAndDecrement reads the stock with query and writes back one less.
func readAndDecrement(ctx context.Context, db sqlrow.Conn, query string) error {
	var stock int
	if err := db.QueryRowContext(ctx, query).Scan(&stock); err != nil {
		return err
	}
	if stock == 0 {
		return errSoldOut
	}
	return sqlrow.Update(ctx, db, "UPDATE example_items SET stock = $1 WHERE id = 1", stock-1)
}

// buyUnprotected oversells: buyers that read the same stock level all get the same item.
func (s *shop) buyUnprotected(ctx context.Context) error {
	return readAndDecrement(ctx, sqlrow.Postgres(s.db), selectStock)
}

// buyConditionally checks and decrements the stock in one statement.
func (s *shop) buyConditionally(ctx context.Context) error {
	err := sqlrow.Update(ctx, s.db, "UPDATE example_items SET stock = stock - 1 WHERE id = 1 AND stock > 0")
	if errors.Is(err, sqlrow.ErrConflict) {
		return errSoldOut
	}
	return err
}

// buyWithRowLock blocks other buyers from the read until the commit.
func (s *shop) buyWithRowLock(ctx context.Context) error {
	return sqlrow.Tx(ctx, s.db, nil, func(tx *sql.Tx) error {
		return readAndDecrement(ctx, sqlrow.Postgres(tx), selectStock+" FOR UPDATE")
	})
}

// buyWithTransactionLock locks a name instead of a row, which also works when there is no row to lock.
func (s *shop) buyWithTransactionLock(ctx context.Context) error {
	return sqlrow.Tx(ctx, s.db, nil, func(tx *sql.Tx) error {
		if err := sqlrow.Lock(ctx, sqlrow.Postgres(tx), "example/items/1"); err != nil {
			return err
		}
		return readAndDecrement(ctx, sqlrow.Postgres(tx), selectStock)
	})
}

// buyOptimistically writes only if the row has not changed since it was read, and otherwise retries.
func (s *shop) buyOptimistically(ctx context.Context) error {
	return sqlrow.Retry(ctx, func() error {
		// Waiting for a second connection between the read and the write would make conflicts far more likely.
		conn, err := s.db.Conn(ctx)
		if err != nil {
			return err
		}
		defer conn.Close() //nolint:errcheck // only returns the connection to the pool
		var stock, version int
		err = conn.QueryRowContext(ctx, "SELECT stock, version FROM example_items WHERE id = 1").Scan(&stock, &version)
		if err != nil {
			return err
		}
		if stock == 0 {
			return errSoldOut
		}
		const update = "UPDATE example_items SET stock = $1, version = version + 1 WHERE id = 1 AND version = $2"
		return sqlrow.Update(ctx, conn, update, stock-1, version)
	})
}

// buyWithLease holds a distributed lock, which could also cover calls to other services. The fencing token rejects
// the write if a newer holder has already written.
func (s *shop) buyWithLease(ctx context.Context) error {
	return s.locks.Do(ctx, "example/items/1", func(ctx context.Context) error {
		token := holdfast.FromContext(ctx).Token()
		return sqlrow.Tx(ctx, s.db, nil, func(tx *sql.Tx) error {
			if err := fence.CheckColumn(ctx, sqlrow.Postgres(tx), token, "example_items", "token", "id = 1"); err != nil {
				return err
			}
			return readAndDecrement(ctx, sqlrow.Postgres(tx), selectStock)
		})
	})
}
