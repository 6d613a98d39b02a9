package quorum_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/store/quorum"
)

// A reclaimOnly is a member whose pause never ends, so that it grants only requests with Reclaim.
type reclaimOnly struct {
	driver.Store
	t *testing.T
}

func (m reclaimOnly) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if !r.Reclaim {
		return nil, &driver.PausedError{Remaining: time.Hour}
	}
	return m.Store.Acquire(ctx, r)
}

func (m reclaimOnly) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if h.Reclaim {
		m.t.Error("the member's hold still has Reclaim")
	}
	return m.Store.Release(ctx, h, delay)
}

func TestOnlyRepairsIgnorePause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := holdfasttest.New(), holdfasttest.New()
		store, err := quorum.New(t.Context(), one, two, reclaimOnly{holdfasttest.New(), t})
		if err != nil {
			t.Fatal(err)
		}
		locks, err := holdfast.New(store, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close()

		err = locks.Do(t.Context(), "job", func(context.Context) error {
			time.Sleep(locks.TTL()) // a renewal repairs the hold on the paused member
			two.SetDown(true)       // from now on, a majority needs that member
			time.Sleep(2 * locks.TTL())
			return nil
		})
		if err != nil {
			t.Fatalf("the hold was not repaired during the pause: %v", err)
		}

		_, err = locks.Acquire(t.Context(), "job", holdfast.Wait(time.Minute))
		if !errors.Is(err, holdfast.ErrUnavailable) {
			t.Errorf("the next Acquire returned %v, want ErrUnavailable", err)
		}
	})
}
