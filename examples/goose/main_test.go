//go:build integration

package main

import (
	"database/sql"
	"slices"
	"sync"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
)

func TestOneOfThreeReplicasMigrates(t *testing.T) {
	server, err := pgtest.Start("-c", "fsync=off")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	applied := make([]int, 3)
	var wg sync.WaitGroup
	for i := range applied {
		wg.Go(func() {
			var err error
			if applied[i], err = migrate(t.Context(), server.URL()); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if slices.Sort(applied); !slices.Equal(applied, []int{0, 0, 2}) {
		t.Errorf("the replicas applied %v migrations, want one of them to apply both", applied)
	}

	db, err := sql.Open("pgx", server.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var schemas string
	const query = "SELECT string_agg(schemaname, ',') FROM pg_tables WHERE tablename = 'holdfast_locks'"
	if err := db.QueryRowContext(t.Context(), query).Scan(&schemas); err != nil || schemas != "holdfast" {
		t.Errorf("the lock table is in the schemas %q (%v), want it out of the migrations' reach", schemas, err)
	}
}
