package once_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/sqlrow"
)

func ExampleDo() {
	ctx := context.Background()
	locks, _ := holdfast.New(holdfasttest.New(), nil)
	defer locks.Close()
	draws := &once.Runner{Locks: locks}

	for range 3 {
		winner, err := once.Do(ctx, draws, "draw/2026-12", func(context.Context) (string, error) {
			fmt.Println("drawing")
			return "Ann", nil
		})
		fmt.Println(winner, err)
	}
	// Output:
	// drawing
	// Ann <nil>
	// Ann <nil>
	// Ann <nil>
}

func ExampleHandler() {
	locks, _ := holdfast.New(holdfasttest.New(), nil)
	defer locks.Close()
	orders := 0
	handler := &once.Handler{
		Runner: &once.Runner{Locks: locks},
		// This example has no login. A service that has one sets User instead.
		SingleUser: true,
		Next: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			orders++
			fmt.Fprint(w, "order ", orders)
		}),
	}

	for _, key := range []string{"a", "a", "b"} {
		r, w := httptest.NewRequest(http.MethodPost, "/orders", nil), httptest.NewRecorder()
		r.Header.Set("Idempotency-Key", key)
		handler.ServeHTTP(w, r)
		fmt.Println(key, w.Body)
	}
	// Output:
	// a order 1
	// a order 1
	// b order 2
}

var db *sql.DB // the application's database

func ExampleTx() {
	ctx := context.Background()
	results, err := once.NewSQLStore(ctx, db)
	if err != nil {
		log.Fatal(err)
	}
	// The retention must outlast any redelivery.
	deposits := &once.Runner{Results: results, Retention: 30 * 24 * time.Hour}

	err = sqlrow.Tx(ctx, db, nil, func(tx *sql.Tx) error {
		_, err := once.Tx(ctx, deposits, sqlrow.Postgres(tx), "deposit/42", func(ctx context.Context) (any, error) {
			return nil, sqlrow.Update(ctx, tx, "UPDATE accounts SET balance = balance + 100 WHERE id = 7")
		})
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
}
