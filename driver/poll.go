package driver

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

// Poll implements waiting for stores without a queue. It calls try until the result is anything but [ErrHeld],
// backing off exponentially from 2 ms to 100 ms with jitter. If ctx is done first, it returns the last ErrHeld.
func Poll(ctx context.Context, try func() (*Hold, error)) (*Hold, error) {
	var held error
	for backoff := 2 * time.Millisecond; ; backoff = min(2*backoff, 100*time.Millisecond) {
		h, err := try()
		if errors.Is(err, ErrHeld) {
			held = err
		} else if err == nil || held == nil || ctx.Err() == nil {
			return h, err
		}
		if !SleepJitter(ctx, backoff) {
			return h, held
		}
	}
}

// SleepJitter sleeps for a random duration between d/2 and d and returns true. It returns false as soon as ctx is
// done.
func SleepJitter(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d - rand.N(max(d, 0)/2+1))
	defer timer.Stop()
	select {
	case <-timer.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
