// Inventory lets 300 concurrent buyers compete for 100 items, first with a race condition and then with five ways to
// prevent overselling. It needs a PostgreSQL database, in which it creates the table example_items:
//
//	DATABASE_URL=postgres://localhost/test go run ./examples/inventory
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-go/holdfast/sqlrow"
	"github.com/holdfast-go/holdfast/store/pglock"
)

const (
	buyers       = 300
	initialStock = 100
)

func main() {
	url := os.Getenv("DATABASE_URL")
	if url == "" {
		log.Fatal("set DATABASE_URL to a PostgreSQL URL, such as postgres://localhost/test")
	}
	err := run(context.Background(), url, func(strategy string, sold int, elapsed time.Duration) {
		fmt.Printf("%-20s sold %d of %d in %v\n", strategy, sold, initialStock, elapsed.Round(time.Millisecond))
	})
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, url string, report func(strategy string, sold int, elapsed time.Duration)) error {
	db, err := sql.Open("pgx", url)
	if err != nil {
		return err
	}
	defer db.Close() //nolint:errcheck // the program is exiting
	db.SetMaxOpenConns(20)
	db.SetMaxIdleConns(20)
	locks, err := pglock.Open(ctx, url, nil)
	if err != nil {
		return err
	}
	defer locks.Close() //nolint:errcheck // the program is exiting

	const schema = "CREATE TABLE IF NOT EXISTS example_items (id INT PRIMARY KEY, stock INT, version INT, token BIGINT)"
	if _, err := db.ExecContext(ctx, schema); err != nil {
		return err
	}
	s := &shop{db: db, locks: locks}
	for _, strategy := range []struct {
		name string
		buy  func(context.Context) error
	}{
		{"unprotected", s.buyUnprotected},
		{"conditional update", s.buyConditionally},
		{"row lock", s.buyWithRowLock},
		{"transaction lock", s.buyWithTransactionLock},
		{"optimistic update", s.buyOptimistically},
		{"fenced lease", s.buyWithLease},
	} {
		start := time.Now()
		sold, err := simulateSale(ctx, db, strategy.buy)
		if err != nil {
			return fmt.Errorf("%s: %w", strategy.name, err)
		}
		report(strategy.name, sold, time.Since(start))
	}
	return nil
}

// simulateSale restocks the item, starts all buyers at once, and returns how many succeeded.
func simulateSale(ctx context.Context, db *sql.DB, buy func(context.Context) error) (sold int, err error) {
	const restock = "INSERT INTO example_items VALUES (1, $1, 0, 0) ON CONFLICT (id) DO UPDATE SET stock = $1"
	if _, err := db.ExecContext(ctx, restock, initialStock); err != nil {
		return 0, err
	}
	outcomes := make(chan error)
	for range buyers {
		go func() { outcomes <- buy(ctx) }()
	}
	for range buyers {
		switch outcome := <-outcomes; {
		case outcome == nil:
			sold++
		case errors.Is(outcome, errSoldOut):
		case errors.Is(outcome, sqlrow.ErrConflict): // an optimistic buyer ran out of retries
		default:
			err = outcome
		}
	}
	return sold, err
}
