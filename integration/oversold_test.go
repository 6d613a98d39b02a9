package integration_test

import (
	"context"
	"database/sql"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/sqlrow"
)

// 1,000 buyers want one of 100 pieces at once. Each way to buy returns nil if the buyer got one. docs/guides/preventing-overselling.md
// compares them.
const buyers, pieces = 1000, 100

var errSoldOut = errors.New("sold out")

// buyNaively reads and then writes. Two who read the same number sell the same piece.
func (d *database) buyNaively(ctx context.Context) error {
	var stock int
	err := d.QueryRowContext(ctx, "SELECT stock FROM items WHERE id = 1").Scan(&stock)
	if err != nil {
		return err
	}
	if stock == 0 {
		return errSoldOut
	}
	_, err = d.ExecContext(ctx, d.sql("UPDATE items SET stock = ? WHERE id = 1"), stock-1)
	return err
}

// buyWithLease does the same under a lock, in one of four programs.
func (d *database) buyWithLease(ctx context.Context) error {
	return d.locks[rand.N(len(d.locks))].Do(ctx, "items/1", d.buyNaively)
}

// buyWithRowLock has others wait for the row from the SELECT to the end of the transaction.
func (d *database) buyWithRowLock(ctx context.Context) error {
	return sqlrow.Tx(ctx, d.DB, nil, func(tx *sql.Tx) error {
		var stock int
		err := tx.QueryRowContext(ctx, "SELECT stock FROM items WHERE id = 1 FOR UPDATE").Scan(&stock)
		if err != nil {
			return err
		}
		if stock == 0 {
			return errSoldOut
		}
		_, err = tx.ExecContext(ctx, d.sql("UPDATE items SET stock = ? WHERE id = 1"), stock-1)
		return err
	})
}

// buyOptimistically writes only if nobody has written since it read, and else begins again.
func (d *database) buyOptimistically(ctx context.Context) error {
	return sqlrow.Retry(ctx, func() error {
		conn, err := d.Conn(ctx) // one for both: the second statement shall not wait for a connection
		if err != nil {
			return err
		}
		defer conn.Close()
		var stock, version int
		err = conn.QueryRowContext(ctx, "SELECT stock, version FROM items WHERE id = 1").Scan(&stock, &version)
		if err != nil {
			return err
		}
		if stock == 0 {
			return errSoldOut
		}
		update := d.sql("UPDATE items SET stock = ?, version = version + 1 WHERE id = 1 AND version = ?")
		return sqlrow.Update(ctx, conn, update, stock-1, version)
	})
}

// buyInOneStatement leaves all to the database.
func (d *database) buyInOneStatement(ctx context.Context) error {
	err := sqlrow.Update(ctx, d, "UPDATE items SET stock = stock - 1 WHERE id = 1 AND stock > 0")
	if errors.Is(err, sqlrow.ErrConflict) {
		return errSoldOut
	}
	return err
}

func (d *database) testOversold(t *testing.T) {
	for _, way := range []struct {
		name      string
		buy       func(context.Context) error
		oversells bool
	}{
		{"Naive", d.buyNaively, true},
		{"Lease", d.buyWithLease, false},
		{"RowLock", d.buyWithRowLock, false},
		{"Optimistic", d.buyOptimistically, false},
		{"OneStatement", d.buyInOneStatement, false},
	} {
		t.Run(way.name, func(t *testing.T) {
			d.execute(t, "DELETE FROM items", "INSERT INTO items VALUES (1, 100, 0)")
			var sold atomic.Int64
			var all sync.WaitGroup
			begin := time.Now()
			for range buyers {
				all.Go(func() {
					if err := way.buy(t.Context()); err == nil {
						sold.Add(1)
					} else if !errors.Is(err, errSoldOut) {
						t.Error(err)
					}
				})
			}
			all.Wait()
			t.Logf("%d of %d pieces sold in %v", sold.Load(), pieces, time.Since(begin).Round(time.Millisecond))
			if way.oversells != (sold.Load() > pieces) || sold.Load() < pieces {
				t.Errorf("%d pieces sold, and there were %d", sold.Load(), pieces)
			}
		})
	}
}
