package claim

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// pausePollInterval is the longest time between attempts during a pause. It keeps a waiter's queue entry alive, and
// notices a pause that ends early.
const pausePollInterval = time.Second

// SleepBeforeRetry is like [retry.SleepJitter], except after a [*driver.PausedError] that lasts longer than backoff.
// Then it sleeps until the pause should end, but for at most a second, so that a crowd does not flood a store that is
// recovering.
func SleepBeforeRetry(ctx context.Context, err error, backoff time.Duration) bool {
	pause, paused := errors.AsType[*driver.PausedError](err)
	switch {
	case !paused || pause.Remaining <= backoff:
		return retry.SleepJitter(ctx, backoff)
	case pause.Remaining > pausePollInterval:
		return retry.SleepJitter(ctx, pausePollInterval)
	}
	return retry.Sleep(ctx, pause.Remaining)
}
