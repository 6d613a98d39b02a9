package holdfasttest_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
)

func newClient(t *testing.T, store *holdfasttest.Store, opts *holdfast.Options) *holdfast.Client {
	t.Helper()
	locks, err := holdfast.New(store, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { locks.Close() })
	return locks
}

func doNothing(context.Context) error { return nil }

func TestHoldLastsUntilLoseOrReset(t *testing.T) {
	for name, test := range map[string]struct {
		variable, held string
		opts           holdfast.Options
	}{
		"no prefix":        {held: "import"},
		"option":           {held: "shop/import", opts: holdfast.Options{Prefix: "shop/"}},
		"variable":         {held: "import", variable: "shop/"},
		"variable in name": {held: "shop/import", variable: "shop/"},
		"unused variable":  {held: "import", variable: "shop/", opts: holdfast.Options{NoPrefix: true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("HOLDFAST_PREFIX", test.variable)
			synctest.Test(t, func(t *testing.T) {
				store := holdfasttest.New()
				locks := newClient(t, store, &test.opts)
				lose := func() {
					synctest.Wait() // a call that has timed out leaves the queue in the background
					store.Lose(test.held)
				}
				for _, end := range []func(){lose, store.Reset} {
					store.Hold(test.held)
					time.Sleep(30 * 24 * time.Hour)
					err := locks.Do(t.Context(), "import", doNothing, holdfast.Shared(), holdfast.Wait(time.Minute))
					if e, ok := errors.AsType[*holdfast.Error](err); !ok || e.Holder != "another process" {
						t.Errorf("Do = %v, want a lock that is held by another process", err)
					}
					end()
					if err := locks.Do(t.Context(), "import", doNothing, holdfast.Wait(0)); err != nil {
						t.Error(err)
					}
				}
			})
		})
	}
}

func TestHoldStopsJobsAndRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := holdfasttest.New()
		locks := newClient(t, store, nil)
		store.Hold("report")
		for _, schedule := range []jobs.Schedule{{HoldAtLeast: time.Hour}, {OncePer: jobs.Day}} {
			result, err := jobs.New(locks, nil).Do(t.Context(), "report", doNothing, schedule)
			if result.Skipped != jobs.Held || err != nil {
				t.Errorf("Do(%+v) = %v, %v; want a skip", schedule, result, err)
			}
		}

		store.Hold("once/payment")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		pay := func(context.Context) (string, error) { return "paid", nil }
		if _, err := once.Do(ctx, &once.Runner{Locks: locks}, "payment", pay); !errors.Is(err, holdfast.ErrHeld) {
			t.Errorf("once.Do = %v, want ErrHeld", err)
		}
	})
}

func TestHoldEndsHoldersButNotWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := holdfasttest.New()
		holder, waiter := newClient(t, store, nil), newClient(t, store, nil)
		for range 200 { // the waiter races with Hold
			waited := make(chan error, 1)
			err := holder.Do(t.Context(), "import", func(ctx context.Context) error {
				go func() { waited <- waiter.Do(t.Context(), "import", doNothing) }()
				synctest.Wait()
				store.Hold("import")
				<-ctx.Done()
				return nil
			})
			if !errors.Is(err, holdfast.ErrLost) || len(waited) > 0 {
				t.Fatalf("holder: %v, and %d waiters are done; want ErrLost and none", err, len(waited))
			}
			store.Lose("import")
			if err := <-waited; err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestBubblesShareAStore(t *testing.T) {
	store := holdfasttest.New()
	for _, down := range []bool{false, true, false} {
		synctest.Test(t, func(t *testing.T) {
			store.Reset()
			locks := newClient(t, store, nil)
			result, err := jobs.New(locks, nil).Do(t.Context(), "report", doNothing, jobs.Schedule{HoldAtLeast: time.Hour})
			if !result.Ran || err != nil {
				t.Errorf("Do = %v, %v; want a run", result, err)
			}
			store.Hold("import")
			store.SetDown(down)
		})
	}
}
