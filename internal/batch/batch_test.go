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
	"github.com/holdfast-go/holdfast/internal/batch"
)

// TestGroup begins many writes at once. The context of each ends before the answer.
func TestGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var group batch.Group[string, string]
		send := func(ctx context.Context, writes []string) ([]string, error) {
			driver.SleepJitter(t.Context(), 40*time.Millisecond)
			if len(writes) > 1 && slices.Contains(writes, "c refused") {
				return nil, nil
			}
			keys := map[string]bool{}
			for _, w := range writes {
				if keys[w[:1]] {
					t.Errorf("a request with a key twice: %q", writes)
				}
				keys[w[:1]] = true
			}
			return writes, ctx.Err()
		}
		var wg sync.WaitGroup
		for _, write := range []string{"a 1", "a 2", "a 3", "b 1", "b 2", "c refused", "d 1"} {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				defer cancel()
				answer, err := group.Do(ctx, write[:1], write, send)
				if answer != write || err != nil {
					t.Errorf("the answer to %q is %q, %v", write, answer, err)
				}
			})
		}
		wg.Wait()
	})
}

// TestSilentServer ends the contexts of writes that are never answered.
func TestSilentServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var group batch.Group[int, int]
		send := func(ctx context.Context, _ []int) ([]int, error) {
			<-ctx.Done()
			return nil, fmt.Errorf("%w: %w", driver.ErrUnavailable, ctx.Err())
		}
		begin := time.Now()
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
		if took := time.Since(begin); took != 1100*time.Millisecond {
			t.Errorf("gave up after %v", took)
		}
		driver.SleepJitter(context.Background(), 20*time.Second) // then the requests end, too
	})
}
