package fallback

import (
	"context"
	"iter"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Unlocked is the class of a lease that does not exclude other processes.
const Unlocked driver.Class = "none"

// None is a secondary store that grants every request. Its leases have the class [Unlocked].
var None driver.Store = none{}

type none struct{}

func (none) Acquire(_ context.Context, r *driver.Request) (*driver.Hold, error) {
	return &driver.Hold{Request: *r, ValidFrom: driver.Now(), NoExpiry: true}, nil
}

func (none) Renew(_ context.Context, holds []*driver.Hold) []error { return make([]error, len(holds)) }

func (none) Release(context.Context, *driver.Hold, time.Duration) error { return nil }

func (none) Break(context.Context, *driver.BreakRequest) error { return driver.ErrLost }

func (none) List(context.Context, string, bool) iter.Seq2[driver.LockInfo, error] {
	return func(func(driver.LockInfo, error) bool) {}
}

func (none) Info() driver.Info {
	return driver.Info{Name: "no lock", Class: Unlocked, MaxRenewBatch: 1000, Shared: true, Semaphores: true, List: true}
}

func (none) Close() error { return nil }
