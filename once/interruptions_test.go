package once_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/once"
)

// afterInterruptions returns a function that checks the count of interruptions, and then calls work.
func (f *fixture) afterInterruptions(want int, work workFunc) workFunc {
	return func(ctx context.Context) error {
		if got := once.Interruptions(ctx); got != want {
			f.Errorf("run %d: Interruptions = %d, want %d", f.runs, got, want)
		}
		return work(ctx)
	}
}

func TestInterruptionsCountRunsThatMayHaveHadEffect(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.want(1, once.ErrNoEffect, f.afterInterruptions(0, fail(once.ErrNoEffect)))
		f.want(2, errWork, f.afterInterruptions(0, fail(errWork)))
		f.want(3, once.ErrNoEffect, f.afterInterruptions(1, fail(once.ErrNoEffect)))
		f.want(4, once.ErrNotRecorded, f.afterInterruptions(1, func(context.Context) error {
			f.results.down.Store(true)
			return nil
		}))
		f.results.down.Store(false)
		f.want(5, once.ErrNoEffect, f.afterInterruptions(2, fail(once.ErrNoEffect)))
		f.want(6, nil, f.afterInterruptions(2, succeed))

		if run, err := f.Forget(f.Context(), "k"); err != nil || !run.Done || run.Interruptions != 2 {
			f.Errorf("Forget = %+v, %v; want a completed run with 2 interruptions", run, err)
		}
		f.want(7, nil, f.afterInterruptions(0, succeed))
	})
}

func TestLostResponseOfStoreIsNoInterruption(t *testing.T) {
	for lost := 1; lost <= 3; lost++ { // the lookup, and the read and the write that begin the run
		withFixture(t, func(f *fixture) {
			f.want(1, errWork, fail(errWork))
			calls := 0
			f.results.intercept = func(_ context.Context, apply func()) error {
				apply()
				calls++
				if calls == lost {
					return holdfast.ErrUnavailable
				}
				return nil
			}
			f.want(2, nil, f.afterInterruptions(1, succeed))
		})
	}
}

func TestNestedRunHasItsOwnInterruptions(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.want(1, errWork, fail(errWork))
		f.want(2, nil, func(ctx context.Context) error {
			_, err := once.Do(ctx, f.Runner, "inner", func(ctx context.Context) (bool, error) {
				return true, f.afterInterruptions(0, succeed)(ctx)
			})
			if err != nil {
				return err
			}
			return f.Locks.Do(ctx, "lock", f.afterInterruptions(1, succeed))
		})
	})
}

func TestInterruptionsOfRecordWithoutCount(t *testing.T) {
	withFixture(t, func(f *fixture) {
		const record = `{"run":"second","previous":"first","nonce":"n"}` + "\n"
		if _, err := f.results.CompareAndSwap(f.Context(), "once/k", "", record, time.Hour); err != nil {
			f.Fatal(err)
		}
		f.want(1, nil, f.afterInterruptions(2, succeed))
	})
}
