package batch_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/store/etcdlock/internal/batch"
)

func TestConcurrentRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var group batch.Group[string, string]
		send := func(ctx context.Context, writes []string) ([]string, error) {
			retry.SleepJitter(t.Context(), 40*time.Millisecond)
			if len(writes) > 1 && slices.Contains(writes, "c rejected") {
				return nil, nil
			}
			keys := map[string]bool{}
			for _, w := range writes {
				if keys[w[:1]] {
					t.Errorf("duplicate key in batch: %q", writes)
				}
				keys[w[:1]] = true
			}
			return writes, ctx.Err()
		}
		var wg sync.WaitGroup
		for _, write := range []string{"a 1", "a 2", "a 3", "b 1", "b 2", "c rejected", "d 1"} {
			wg.Go(func() {
				result, err := group.Do(t.Context(), write[:1], write, send)
				if result != write || err != nil {
					t.Errorf("Do(%q) = %q, %v", write, result, err)
				}
			})
		}
		wg.Wait()
	})
}

func TestUnresponsiveServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var group batch.Group[int, int]
		send := func(ctx context.Context, _ []int) ([]int, error) {
			<-ctx.Done()
			return nil, fmt.Errorf("%w: %w", driver.ErrUnavailable, ctx.Err())
		}
		start := time.Now()
		var wg sync.WaitGroup
		for i := range 3 {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if _, err := group.Do(ctx, "key", i, send); !errors.Is(err, driver.ErrUnavailable) {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if elapsed := time.Since(start); elapsed != time.Second {
			t.Errorf("Do returned after %v, want 1s", elapsed)
		}
	})
}

// A renewal may share a request with a call that times out long before the response arrives.
func TestBatchLastsAsLongAsItsMostPatientCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var group batch.Group[int, int]
		send := func(ctx context.Context, ops []int) ([]int, error) {
			retry.SleepJitter(ctx, time.Minute)
			return ops, ctx.Err()
		}
		var wg sync.WaitGroup
		for i := range 20 {
			wg.Go(func() {
				patient := i%2 == 0
				timeout := time.Second
				if patient {
					timeout = time.Hour
				}
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				if _, err := group.Do(ctx, fmt.Sprint(i), i, send); patient != (err == nil) {
					t.Errorf("Do with a timeout of %v = %v", timeout, err)
				}
			})
		}
		wg.Wait()
	})
}
