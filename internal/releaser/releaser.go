// Package releaser cleans up after failed acquires and releases.
package releaser

import (
	"context"
	"errors"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/driver/retry"
)

const (
	maxReleaseWorkers = 16

	// maxSpeculativeReleases bounds the memory that failed acquires use during an outage, to a few megabytes.
	maxSpeculativeReleases = 10_000

	// releaseAttemptTimeout allows for a release that takes several requests over a slow network.
	releaseAttemptTimeout = 4 * driver.RequestTimeout

	releaseRetryDelay = 200 * time.Millisecond

	// transitTime is how long the request of a call that its caller has cut short usually takes to reach the server.
	transitTime = 100 * time.Millisecond
)

// These are the delays between a release that the store has answered and each of its repetitions.
var (
	usualRepeats = []time.Duration{time.Second}

	// The last of these comes after 7 s, by when the request has timed out.
	unansweredRepeats = []time.Duration{transitTime, time.Second - transitTime, 2 * time.Second, 4 * time.Second}
)

// Releaser releases holds and queue entries in the background, with a fixed number of goroutines. Use it to clean up
// after a failed Acquire or to retry a failed Release. It is safe for concurrent use.
//
// While the store is unavailable, the Releaser retries each release for up to one TTL, or for longer after
// [Releaser.Abandon]. It repeats a successful release after a second, because an Acquire that was still in flight may
// reach the server after the first one. If that Acquire got no response, it repeats the release after 0.1, 3 and 7
// seconds too. The owner must therefore not be used again.
//
// When it gives up on a release, it calls [driver.Store.Release] with a canceled context, so that the driver can free
// its local state and stop keeping the entry alive.
type Releaser struct {
	store  driver.Store
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	overdueCtx    context.Context // canceled as soon as Close is called
	cancelOverdue context.CancelFunc

	mu          sync.Mutex
	certain     fifo // entries that the store is known to have, and that may be blocking other clients
	speculative fifo // entries that the store may never have received
	repeats     fifo // in order of repeatAt
	overdue     fifo // see overdue.go; the first is being sent
	repeatTimer *time.Timer
	workers     int
	closing     bool
}

// A cleanup is one pending release.
type cleanup struct {
	hold        *driver.Hold
	keepUntil   driver.Instant // when a delayed release should free the lock
	giveUpAt    driver.Instant
	repeatAt    driver.Instant  // 0 until the store has responded once
	repeats     []time.Duration // the delays of the repetitions that are still to be scheduled
	speculative bool
	abandoned   bool // it follows a failed acquire
}

type fifo []*cleanup

func (q *fifo) push(c *cleanup) { *q = append(*q, c) }

func (q *fifo) pop() *cleanup {
	c := (*q)[0]
	(*q)[0] = nil
	*q = (*q)[1:]
	return c
}

// New returns a Releaser for s. Close it before closing s.
func New(s driver.Store) *Releaser {
	r := &Releaser{store: s}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.overdueCtx, r.cancelOverdue = context.WithCancel(r.ctx)
	return r
}

// Release starts releasing h, with a delay as in [driver.Store.Release], and returns without waiting for the store.
func (r *Releaser) Release(h *driver.Hold, delay time.Duration) { r.enqueue(newCleanup(h, delay)) }

// Abandon starts cleaning up after a call to [driver.Store.Acquire] whose caller has given up, and returns without
// waiting for the store. Its arguments are the request and the results of that call. If the caller made several calls
// with the same owner, it passes the last result other than a non-waiting ErrHeld, which leaves nothing behind.
//
// After [driver.ErrUnavailable], the request may never have arrived. Such cleanups come after all others, and the
// Releaser gives up on the oldest when 10,000 are pending.
//
// If the store has not responded after one TTL, the Releaser keeps trying for ten more minutes, in case the server is
// frozen and will still execute the request. It does so for up to 10,000 cleanups, and Close does not wait for them.
func (r *Releaser) Abandon(request *driver.Request, h *driver.Hold, err error) {
	unanswered := h == nil && driver.IsOutage(err)
	if h == nil {
		rejected := errors.Is(err, driver.ErrInvalid) || errors.Is(err, driver.ErrUnsupported)
		neverQueued := errors.Is(err, driver.ErrHeld) && !request.Wait
		if rejected || neverQueued {
			return
		}
		h = &driver.Hold{Request: *request}
	}
	c := newCleanup(h, 0)
	c.abandoned = true
	c.speculative = errors.Is(err, driver.ErrUnavailable)
	if unanswered {
		c.repeats = unansweredRepeats
	}
	r.enqueue(c)
}

func newCleanup(h *driver.Hold, delay time.Duration) *cleanup {
	now := driver.Now()
	giveUpAt := now.Add(max(h.TTL, driver.RequestTimeout))
	return &cleanup{hold: h, keepUntil: now.Add(delay), giveUpAt: giveUpAt, repeats: usualRepeats}
}

// enqueue adds a release to its queue, or schedules its repetition.
func (r *Releaser) enqueue(c *cleanup) {
	var evicted *cleanup
	r.mu.Lock()
	switch {
	case c.repeatAt > driver.Now():
		r.schedule(c)
	case c.speculative:
		r.speculative.push(c)
		if len(r.speculative) > maxSpeculativeReleases {
			evicted = r.speculative.pop()
		}
	default:
		r.certain.push(c)
	}
	r.dispatch()
	r.mu.Unlock()

	if evicted != nil {
		r.giveUp(evicted)
	}
}

// schedule adds c to the repetitions, and brings the timer forward if c is due first. The caller must hold r.mu.
func (r *Releaser) schedule(c *cleanup) {
	i := sort.Search(len(r.repeats), func(i int) bool { return r.repeats[i].repeatAt > c.repeatAt })
	r.repeats = slices.Insert(r.repeats, i, c)
	// A timer that cannot be stopped is about to call dispatch.
	if i == 0 && r.repeatTimer != nil && r.repeatTimer.Stop() {
		r.repeatTimer = nil
	}
}

// dispatch queues the repetitions that are due and starts workers as needed. The caller must hold r.mu.
func (r *Releaser) dispatch() {
	for len(r.repeats) > 0 && (r.closing || r.repeats[0].repeatAt <= driver.Now()) {
		c := r.repeats.pop()
		if c.repeatAt > driver.Now().Add(transitTime) { // Close waits for no later one
			c.repeatAt = driver.Now()
		}
		if r.closing {
			c.repeats = nil // more releases in quick succession would not help
		}
		r.speculative.push(c)
	}
	if len(r.repeats) > 0 && r.repeatTimer == nil {
		r.repeatTimer = time.AfterFunc(r.repeats[0].repeatAt.Sub(driver.Now()), func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.repeatTimer = nil
			r.dispatch()
		})
	}
	for range min(len(r.certain)+len(r.speculative), maxReleaseWorkers-r.workers) {
		r.workers++
		r.wg.Go(r.work)
	}
}

// work performs releases until none is ready.
func (r *Releaser) work() {
	for c := r.next(); c != nil; c = r.next() {
		if early := c.repeatAt.Sub(driver.Now()); early > 0 { // only during Close
			retry.Sleep(r.ctx, early)
		}
		if r.ctx.Err() != nil || driver.Now() >= c.giveUpAt {
			if kept := r.keepOverdue(c); !kept {
				r.giveUp(c)
			}
			continue
		}
		if answered := r.attempt(r.ctx, c, c.giveUpAt); answered {
			r.repeatLater(c)
		} else {
			retry.SleepJitter(r.ctx, releaseRetryDelay)
			r.enqueue(c)
		}
	}
}

// attempt sends a release once, and reports whether the store has answered it.
func (r *Releaser) attempt(ctx context.Context, c *cleanup, deadline driver.Instant) (answered bool) {
	ctx, cancel := netcall.WithTimeout(ctx, min(deadline.Sub(driver.Now()), releaseAttemptTimeout))
	defer cancel()
	err := r.release(ctx, c)
	return !errors.Is(err, driver.ErrUnavailable)
}

// repeatLater schedules the next repetition of a release that the store has answered, if one is left.
func (r *Releaser) repeatLater(c *cleanup) {
	if len(c.repeats) == 0 {
		return
	}
	c.repeatAt = driver.Now().Add(c.repeats[0])
	c.repeats = c.repeats[1:]
	c.giveUpAt = max(c.giveUpAt, c.repeatAt.Add(driver.RequestTimeout))
	c.speculative = true
	r.enqueue(c)
}

// next returns the most urgent release. If there is none, it returns nil and the calling worker must exit.
func (r *Releaser) next() *cleanup {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case len(r.certain) > 0:
		return r.certain.pop()
	case len(r.speculative) > 0:
		return r.speculative.pop()
	}
	r.workers--
	return nil
}

func (r *Releaser) release(ctx context.Context, c *cleanup) error {
	return r.store.Release(ctx, c.hold, max(c.keepUntil.Sub(driver.Now()), 0))
}

func (r *Releaser) giveUp(c *cleanup) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = r.release(ctx, c)
}

// Close waits for pending releases, and gives up on them when ctx is done. It repeats each release only once: when
// that is due if it is within 100 ms, and otherwise at once. Release and Abandon must not be called after Close.
func (r *Releaser) Close(ctx context.Context) {
	r.mu.Lock()
	r.closing = true
	r.cancelOverdue()
	if r.repeatTimer != nil {
		r.repeatTimer.Stop()
	}
	r.dispatch()
	r.mu.Unlock()

	stop := context.AfterFunc(ctx, r.cancel)
	defer stop()
	r.wg.Wait()
	r.cancel()
}
