package sqlrow_test

import (
	"context"
	"database/sql"
	"log"

	"github.com/holdfast-go/holdfast/sqlrow"
)

var db *sql.DB // the application's database

// An optimistic update succeeds only if the row still has the version that was read.
func ExampleRetry() {
	ctx := context.Background()
	err := sqlrow.Retry(ctx, func() error {
		var price, version int
		err := db.QueryRowContext(ctx, "SELECT price, version FROM items WHERE id = 7").Scan(&price, &version)
		if err != nil {
			return err
		}
		const update = "UPDATE items SET price = ?, version = version + 1 WHERE id = 7 AND version = ?"
		return sqlrow.Update(ctx, db, update, price*2, version)
	})
	if err != nil {
		log.Fatal(err)
	}
}

// A named lock can protect a rule that no single row represents, such as a limit of three orders per customer.
func ExampleLock() {
	ctx := context.Background()
	err := sqlrow.Tx(ctx, db, nil, func(tx *sql.Tx) error {
		if err := sqlrow.Lock(ctx, sqlrow.Postgres(tx), "customer/7"); err != nil {
			return err
		}
		var orders int
		err := tx.QueryRowContext(ctx, "SELECT COUNT(*) FROM orders WHERE customer = 7").Scan(&orders)
		if err == nil && orders < 3 {
			_, err = tx.ExecContext(ctx, "INSERT INTO orders (customer) VALUES (7)")
		}
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
}
