//go:build integration

package once_test

import (
	"context"
	"database/sql"
	"errors"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/fence"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/sqlrow"
)

// Two transactions conflict on their first attempts, and both must eventually commit.
func TestTxRetries(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, a *app) {
		a.exec(t, "CREATE TABLE items (id INT PRIMARY KEY, stock INT)")
		for name, c := range map[string]struct {
			isolation sql.IsolationLevel
			locking   string
			rowOrder  [2][2]int
		}{
			"deadlock":      {sql.LevelDefault, " FOR UPDATE", [2][2]int{{1, 2}, {2, 1}}},
			"serialization": {sql.LevelSerializable, "", [2][2]int{{1, 2}, {1, 2}}},
		} {
			a.exec(t, "DELETE FROM items", "INSERT INTO items VALUES (1, 0), (2, 0)")
			var attempts atomic.Int64
			var firstReads sync.WaitGroup
			firstReads.Add(2)
			concurrently(t, 2, func(i int) error {
				rendezvous := sync.OnceFunc(func() { firstReads.Done(); firstReads.Wait() })
				return sqlrow.Tx(t.Context(), a.db, &sql.TxOptions{Isolation: c.isolation}, func(tx *sql.Tx) error {
					attempts.Add(1)
					for _, id := range c.rowOrder[i] {
						var stock int
						if err := tx.QueryRow(a.bind("SELECT stock FROM items WHERE id = ?"+c.locking), id).Scan(&stock); err != nil {
							return err
						}
						rendezvous()
						if _, err := tx.Exec(a.bind("UPDATE items SET stock = ? WHERE id = ?"), stock+1, id); err != nil {
							return err
						}
					}
					return nil
				})
			})
			a.wantInt(t, "SELECT MIN(stock) FROM items", 2)
			if attempts.Load() < 3 {
				t.Errorf("%s: no transaction was retried", name)
			}
		}
	})
}

func TestTxRecordsOnlyCommittedWork(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, a *app) {
		ctx := t.Context()
		// run commits even if once.Tx fails.
		run := func(key string, work func(sqlrow.Conn) error) (err error) {
			a.transact(ctx, func(tx sqlrow.Conn) error {
				_, err = once.Tx(ctx, &a.Runner, tx, key, func(context.Context) (int, error) { return 0, work(tx) })
				return nil
			})
			return err
		}
		failing := func(sqlrow.Conn) error { return errRollback }
		wantError(t, run("k", failing), errRollback)
		if run("k", func(tx sqlrow.Conn) error { tx.ExecContext(ctx, "ROLLBACK"); return nil }) == nil {
			t.Error("once.Tx succeeded although its transaction was rolled back")
		}
		wantError(t, run("k", failing), errRollback)

		_, err := once.Do(ctx, &a.Runner, "shared", func(context.Context) (int, error) {
			wantError(t, run("shared", failing), once.ErrInterrupted)
			return 1, nil
		})
		must(t, err)
		wantError(t, run("shared", failing), nil)
	})
}

func TestTxOnDifferentKeysDoesNotConflictAtSerializable(t *testing.T) {
	forServers(t, func(t *testing.T, a *app) {
		const keys = 4
		var attempts atomic.Int64
		var working, recorded sync.WaitGroup
		working.Add(keys)
		recorded.Add(keys)
		concurrently(t, keys, func(i int) error {
			awaitWork := sync.OnceFunc(func() { working.Done(); working.Wait() })
			awaitRecords := sync.OnceFunc(func() { recorded.Done(); recorded.Wait() })
			return sqlrow.Tx(t.Context(), a.db, &sql.TxOptions{Isolation: sql.LevelSerializable}, func(tx *sql.Tx) error {
				attempts.Add(1)
				defer awaitRecords()
				defer awaitWork()
				_, err := once.Tx(t.Context(), &a.Runner, a.conn(tx), strconv.Itoa(i), func(context.Context) (int, error) {
					awaitWork()
					return i, nil
				})
				return err
			})
		})
		if got := attempts.Load(); got != keys {
			t.Errorf("%d keys took %d attempts", keys, got)
		}
	}, "PostgreSQL")
}

func TestFenceIgnoresOldSnapshot(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, a *app) {
		ctx := t.Context()
		a.exec(t, "CREATE TABLE items (id INT PRIMARY KEY, token BIGINT)", "INSERT INTO items VALUES (1, 0)")
		for _, check := range []func(sqlrow.Conn, uint64) error{
			func(tx sqlrow.Conn, token uint64) error { return fence.Check(ctx, tx, "items", token) },
			func(tx sqlrow.Conn, token uint64) error {
				return fence.CheckColumn(ctx, tx, token, "items", "token", "id = 1")
			},
		} {
			must(t, a.transact(ctx, func(tx sqlrow.Conn) error { return check(tx, 33) }))
			err := a.transact(ctx, func(old sqlrow.Conn) error {
				must(t, old.QueryRowContext(ctx, "SELECT token FROM items").Scan(new(int)))
				must(t, a.transact(ctx, func(tx sqlrow.Conn) error { return check(tx, 34) }))
				return check(old, 33)
			})
			wantError(t, err, fence.ErrStale)
		}
	})
}

// This is the rule "three orders per customer" from the guide to overselling, under each default isolation level.
func TestLockKeepsOrderLimitOrRefuses(t *testing.T) {
	forServers(t, func(t *testing.T, a *app) {
		a.exec(t, "CREATE TABLE orders (id INT)")
		placeOrder := func(tx *sql.Tx) error {
			if err := sqlrow.Lock(t.Context(), sqlrow.Postgres(tx), "customer"); err != nil {
				return err
			}
			// The sleep lets the other transactions begin to wait.
			_, err := tx.Exec("INSERT INTO orders SELECT 1 FROM pg_sleep(0.02) WHERE (SELECT COUNT(*) FROM orders) < 3")
			return err
		}
		for level, want := range map[string]int{"read committed": 3, "serializable": 3, "repeatable read": 0} {
			a.exec(t, "DELETE FROM orders")
			db, err := sql.Open(a.driver, a.dsn+"?default_transaction_isolation="+url.PathEscape(level))
			must(t, err)
			concurrently(t, 6, func(int) error {
				err := sqlrow.Tx(t.Context(), db, nil, placeOrder)
				if want == 0 && errors.Is(err, holdfast.ErrInvalid) {
					return nil
				}
				return err
			})
			must(t, db.Close())
			a.wantInt(t, "SELECT COUNT(*) FROM orders", want)
		}
	}, "PostgreSQL")
}

func TestTxRefusesKeyWithoutItsID(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, a *app) {
		for range 2 { // a caller that commits anyway leaves no interrupted run
			must(t, a.transact(t.Context(), func(tx sqlrow.Conn) error {
				_, err := once.Tx(t.Context(), &a.Runner, tx, "pay/undefined", func(context.Context) (int, error) {
					t.Error("the work ran")
					return 0, nil
				})
				wantError(t, err, holdfast.ErrInvalid)
				return nil
			}))
		}
	})
}
