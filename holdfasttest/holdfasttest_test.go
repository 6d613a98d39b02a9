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
)

func TestWorkStopsWhenTheLockIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := holdfasttest.New()
		locks, err := holdfast.New(store, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close()

		err = locks.Do(t.Context(), "orders/42", func(ctx context.Context) error {
			store.Lose("orders/42")
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, holdfast.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
	})
}

func TestResetLetsJobsRunAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := holdfasttest.New()
		locks, err := holdfast.New(store, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close()

		work := func(context.Context) error { return nil }
		for _, schedule := range []jobs.Schedule{{HoldAtLeast: time.Hour}, {OncePer: jobs.Day}} {
			for range 2 {
				result, err := jobs.New(locks, nil).Do(t.Context(), "report", work, schedule)
				if !result.Ran || err != nil {
					t.Errorf("Do(%+v) = %+v, %v; want a run", schedule, result, err)
				}
				store.SetDown(true)
				store.Pause(time.Hour)
				store.Reset()
			}
		}
	})
}

func TestStoreThatIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := holdfasttest.New()
		locks, err := holdfast.New(store, &holdfast.Options{TTL: 10 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close()
		lease, err := locks.Acquire(t.Context(), "orders/42")
		if err != nil {
			t.Fatal(err)
		}

		store.SetDown(true)
		time.Sleep(5 * time.Second)
		if !lease.Valid() {
			t.Error("the lease ended before its deadline")
		}
		_, err = locks.Acquire(t.Context(), "orders/43", holdfast.Wait(time.Second))
		if !errors.Is(err, holdfast.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
		time.Sleep(5 * time.Second)
		if lease.Valid() || !errors.Is(context.Cause(lease.Context()), holdfast.ErrLost) {
			t.Error("the lease outlived its deadline")
		}

		store.SetDown(false)
		if err := locks.Do(t.Context(), "orders/42", func(context.Context) error { return nil }); err != nil {
			t.Error(err)
		}
	})
}

func TestLoseWithPrefixFromEnvironment(t *testing.T) {
	t.Setenv("HOLDFAST_PREFIX", "staging/")
	store := holdfasttest.New()
	locks, err := holdfast.New(store, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer locks.Close()

	for _, name := range []string{"orders/42", "staging/orders/42"} {
		err := locks.Do(t.Context(), "orders/42", func(context.Context) error {
			store.Lose(name)
			return nil
		})
		if !errors.Is(err, holdfast.ErrLost) {
			t.Errorf("after Lose(%q): got %v, want ErrLost", name, err)
		}
	}
}
