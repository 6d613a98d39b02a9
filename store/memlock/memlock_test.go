package memlock

import (
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

func TestMain(m *testing.M) {
	_ = os.Setenv("HOLDFAST_PREFIX", "staging/") // which the conformance suite must ignore
	store := New()
	drivertest.Main(m, func(string, time.Duration) (driver.Store, error) { return store, nil })
}

func TestConformance(t *testing.T) {
	tier.Slow(t)
	drivertest.Run(t, drivertest.Server{OneProcess: true})
}

// When a queued writer retries without Wait, it leaves the queue and unblocks the reader behind it.
func TestRetryWithoutWaitLeavesQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New()
		acquire := func(ctx context.Context, owner string, limit int, wait bool) error {
			_, err := s.Acquire(ctx, &driver.Request{Name: "a", Owner: owner, Limit: limit, TTL: time.Minute, Wait: wait})
			return err
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		first, writer := acquire(ctx, "reader", -1, true), acquire(ctx, "writer", 1, true)
		if first != nil || !errors.Is(writer, driver.ErrHeld) {
			t.Fatal(first, writer)
		}
		second := make(chan error, 1)
		go func() { second <- acquire(t.Context(), "second reader", -1, true) }()
		synctest.Wait()
		if err := acquire(t.Context(), "writer", 1, false); !errors.Is(err, driver.ErrHeld) {
			t.Error(err)
		}
		synctest.Wait()
		if len(second) != 1 {
			t.Error("the second reader is still waiting")
		}
		<-second
	})
}
