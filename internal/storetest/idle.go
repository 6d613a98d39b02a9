package storetest

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// WantSilence waits until a counter of a client's traffic has stood still for the given time, which must be several
// times the interval of anything that the client might repeat.
func WantSilence(t *testing.T, duration time.Duration, traffic func() int64) {
	t.Helper()
	last, changed := traffic(), time.Now()
	WaitFor(t, "the client to fall silent", func() bool {
		if current := traffic(); current != last {
			last, changed = current, time.Now()
		}
		return time.Since(changed) >= duration
	})
}

// Burst makes 32 goroutines lock, wait, renew and write results on s at the same time, which needs as many connections
// as the store allows itself. It returns when all locks are released.
func Burst(t *testing.T, s driver.Store) {
	t.Helper()
	// A SQL store replaces the connection on which it finds no table for results. A relay would count both for a moment.
	Check(t, Retry(func() error { return lockAndWrite(t, s, WaitRequest(t, "burst/first")) }))

	var wg sync.WaitGroup
	for i := range 32 {
		r := WaitRequest(t, fmt.Sprint("burst/", i/2))
		r.TTL = driver.DefaultTTL
		wg.Go(func() {
			if err := Retry(func() error { return lockAndWrite(t, s, r) }); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
}

func lockAndWrite(t *testing.T, s driver.Store, r *driver.Request) error {
	t.Helper()
	h, err := s.Acquire(t.Context(), r)
	if err != nil {
		return err
	}
	if err := s.Renew(t.Context(), []*driver.Hold{h})[0]; err != nil {
		return err
	}
	provider, _ := s.(driver.ResultProvider)
	results, err := provider.Results(t.Context())
	if err != nil {
		return err
	}
	if _, err := results.CompareAndSwap(t.Context(), r.Owner, "", "value", time.Minute); err != nil {
		return err
	}
	return s.Release(t.Context(), h, 0)
}
