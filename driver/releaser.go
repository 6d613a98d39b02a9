package driver

import (
	"context"
	"errors"
	"sync"
	"time"
)

// maxConcurrentReleases keeps a backlog of releases from crowding out renewals when a store recovers.
const maxConcurrentReleases = 32

// Releaser releases holds and queue entries in the background. Use it to clean up after an abandoned Acquire or to
// retry a failed Release.
type Releaser struct {
	store   Store
	slots   chan struct{}
	closing chan struct{}
	ctx     context.Context
	cancel  context.CancelFunc
	wg      sync.WaitGroup
}

// NewReleaser returns a Releaser for s. Close it before closing s.
func NewReleaser(s Store) *Releaser {
	r := &Releaser{store: s, slots: make(chan struct{}, maxConcurrentReleases), closing: make(chan struct{})}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// Release starts releasing h, with a delay as in [Store.Release], and returns immediately. While the store is
// unavailable, it retries for up to one TTL. It repeats the release after a second, because an Acquire that was
// still in flight may reach the server after the first one. The owner must therefore not be used again.
func (r *Releaser) Release(h *Hold, delay time.Duration) {
	start := Now()
	r.wg.Go(func() {
		ctx, cancel := context.WithTimeout(r.ctx, max(h.TTL, RequestTimeout))
		defer cancel()
		if !r.retry(ctx, h, start.Add(delay)) {
			return
		}
		select {
		case <-time.After(time.Second):
		case <-r.closing:
		}
		r.retry(ctx, h, start.Add(delay))
	})
}

// retry calls Store.Release until the store responds or ctx is done, and reports whether it responded. It makes one
// call even if ctx is already done, so that the driver can free its local state.
func (r *Releaser) retry(ctx context.Context, h *Hold, expiry Instant) bool {
	select {
	case r.slots <- struct{}{}:
		defer func() { <-r.slots }()
	case <-ctx.Done():
	}
	for {
		attempt, cancel := context.WithTimeout(ctx, RequestTimeout)
		err := r.store.Release(attempt, h, max(expiry.Sub(Now()), 0))
		cancel()
		if !errors.Is(err, ErrUnavailable) {
			return true
		}
		if !SleepJitter(ctx, 200*time.Millisecond) {
			return false
		}
	}
}

// Close waits for pending releases, and cancels them when ctx is done. Release must not be called after Close.
func (r *Releaser) Close(ctx context.Context) {
	close(r.closing)
	defer context.AfterFunc(ctx, r.cancel)()
	r.wg.Wait()
	r.cancel()
}
