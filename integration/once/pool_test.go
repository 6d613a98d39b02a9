//go:build integration

package once_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func TestPoolWithoutMaximumAdmitsEightSteps(t *testing.T) {
	forServers(t, func(t *testing.T, a *app) {
		a.db.SetMaxOpenConns(0)
		results, err := once.NewSQLStore(t.Context(), a.db)
		must(t, err)
		var nest func(steps int) error
		nest = func(steps int) error {
			if steps == 0 {
				return nil
			}
			return results.Admit(t.Context(), 0, func() error { return nest(steps - 1) })
		}
		must(t, nest(8))
		wantError(t, nest(9), holdfast.ErrUnavailable)
	}, "PostgreSQL")
}

func TestBatchOnPoolOfApplication(t *testing.T) {
	tier.Long(t)
	start := func(t *testing.T) (url string) {
		t.Parallel() // the slow link leaves the cores idle
		s, err := serverStarters["PostgreSQL"]()
		must(t, err)
		t.Cleanup(s.Close)
		relay := storetest.NewRelay(t, s.Addr())
		relay.SetLatency(10 * time.Millisecond)
		return strings.Replace(s.URL(), s.Addr(), relay.Addr(), 1)
	}
	noWork := func(context.Context) error { return nil }

	// The finishes wait for a connection behind the work, which looks like an outage.
	t.Run("shared with the work", func(t *testing.T) {
		db, err := sql.Open("pgx", start(t))
		must(t, err)
		db.SetMaxOpenConns(10)
		db.SetMaxIdleConns(10)
		const runs = 3000
		var begun atomic.Int64
		allBegun, markAllBegun := context.WithTimeout(t.Context(), 2*time.Minute) // in case a run is refused
		defer markAllBegun()
		runBatchOn(t, db, runs, func(ctx context.Context) error {
			if begun.Add(1) == runs {
				markAllBegun()
			}
			<-allBegun.Done()
			_, err := db.ExecContext(ctx, "SELECT pg_sleep(0.6)")
			return err
		})
	})
	t.Run("pgx", func(t *testing.T) {
		pool, err := pgxpool.New(t.Context(), start(t)+"?pool_max_conns=4") // the default on up to four cores
		must(t, err)
		defer pool.Close()
		runBatchOn(t, stdlib.OpenDBFromPool(pool), 4000, noWork)
	})
	t.Run("no maximum", func(t *testing.T) {
		db, err := sql.Open("pgx", start(t))
		must(t, err)
		runBatchOn(t, db, 4000, noWork)
	})
}

// runBatchOn starts runs that keep their results in db, checks that all of them succeed, and closes db.
func runBatchOn(t *testing.T, db *sql.DB, runs int, work func(context.Context) error) {
	defer db.Close()
	locks, err := holdfast.New(memlock.New(), nil)
	must(t, err)
	defer locks.Close()
	results, err := once.NewSQLStore(t.Context(), db)
	must(t, err)
	runner := &once.Runner{Locks: locks, Results: results}

	failures := make(chan error, runs)
	var wg sync.WaitGroup
	for i := range runs {
		wg.Go(func() {
			_, err := once.Do(t.Context(), runner, fmt.Sprint(i), func(ctx context.Context) (bool, error) {
				return true, work(ctx)
			})
			if err != nil {
				failures <- err
			}
		})
	}
	wg.Wait()
	if failed := len(failures); failed > 0 {
		t.Errorf("%d of %d runs failed, such as: %v", failed, runs, <-failures)
	}
}
