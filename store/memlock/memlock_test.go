package memlock

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
)

func TestMain(m *testing.M) {
	store := New()
	drivertest.Main(m, func(string, time.Duration) (driver.Store, error) { return store, nil })
}

func TestSuite(t *testing.T) { drivertest.Run(t, drivertest.Server{OneProcess: true}) }

// A waiting writer that only tries in the end leaves the queue, and the reader behind it reads at once.
func TestTryOfAWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New()
		ask := func(ctx context.Context, owner string, limit int, wait bool) error {
			_, err := s.Acquire(ctx, &driver.Request{Name: "a", Owner: owner, Limit: limit, TTL: time.Minute, Wait: wait})
			return err
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		first, writer := ask(ctx, "reader", -1, true), ask(ctx, "writer", 1, true)
		if first != nil || !errors.Is(writer, driver.ErrHeld) {
			t.Fatal(first, writer)
		}
		second := make(chan error, 1)
		go func() { second <- ask(t.Context(), "second reader", -1, true) }()
		synctest.Wait()
		if err := ask(t.Context(), "writer", 1, false); !errors.Is(err, driver.ErrHeld) {
			t.Error(err)
		}
		synctest.Wait()
		if len(second) != 1 {
			t.Error("the second reader still waits")
		}
		<-second
	})
}
