// Package sweeper schedules the removal of expired entries, for stores whose servers do not remove them.
//
// Only a client that has a lease sweeps, so an idle one sends nothing. Expired entries block no lock, and can wait
// until some client is active again.
package sweeper

import (
	"context"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// A Sweeper runs a store's sweeps in the background. It is safe for concurrent use.
type Sweeper struct {
	interval time.Duration
	sweep    func(context.Context)

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu  sync.Mutex
	due driver.Instant
}

// New returns a Sweeper that calls sweep about once an interval while the store is in use. The first call is due after
// one interval, because a store sweeps by itself when it is opened.
func New(interval time.Duration, sweep func(context.Context)) *Sweeper {
	s := &Sweeper{interval: interval, sweep: sweep, due: driver.Now().Add(interval)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Leased reports that a lease with the given TTL was granted or renewed. If a sweep is due, it takes place within that
// time. Leased does not block.
func (s *Sweeper) Leased(ttl time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := driver.Now()
	if now < s.due || s.ctx.Err() != nil {
		return
	}
	s.due = now.Add(s.interval)
	// A sweep that began now would often coincide with the lease's release, and so need a connection of its own.
	delay := min(ttl, s.interval) / 2
	s.wg.Go(func() {
		if retry.Sleep(s.ctx, delay) {
			s.sweep(s.ctx)
		}
	})
}

// Close cancels a sweep that is planned or running, and waits for it.
func (s *Sweeper) Close() {
	s.mu.Lock()
	s.cancel() // under the mutex, so that no sweep starts afterward
	s.mu.Unlock()
	s.wg.Wait()
}
