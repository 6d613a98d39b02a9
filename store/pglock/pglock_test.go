//go:build integration

package pglock_test

import (
	"database/sql"
	"errors"
	"testing"

	"github.com/holdfast-go/holdfast/store/pglock"
)

func TestExamples(t *testing.T) {
	t.Setenv("DATABASE_URL", startServer(t).URL())
	ExampleOpen() // each example panics on failure
	ExampleNew()
	ExampleNewFromDB()
}

func TestNewFromDB(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	for _, mode := range modes {
		db, err := sql.Open("pgx", s.URL())
		check(t, err)
		store, err := pglock.NewFromDB(t.Context(), db, pglock.Mode(mode))
		check(t, errors.Join(err, db.Close()))

		other := openStore(t, s.URL()+"?mode="+mode)
		h := acquire(t, other, "job")
		wantHeld(t, store, "job")
		await := startWaiter(t, store, newRequest("job"))
		if mode == "lease" {
			awaitListeners(t, s, 1)
		}
		check(t, other.Release(t.Context(), h, 0))
		check(t, store.Release(t.Context(), await(), 0))
		check(t, store.Close())
	}
}
