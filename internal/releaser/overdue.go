package releaser

import (
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// A release is pointless after one TTL, since its hold has expired. That is not so for the cleanup of a failed acquire:
// a frozen server executes the acquire whenever it resumes, and the TTL starts only then.
//
// Such a cleanup therefore becomes overdue instead of being given up. A long outage can leave thousands of them, so
// they are sent one at a time, which leaves the workers and the store's connections to other releases. The oldest have
// priority, because their requests were sent on established connections, and so are the likeliest to have arrived.

const (
	maxFreeze         = 10 * time.Minute // how long a cleanup may be overdue
	overdueRetryDelay = time.Second
)

// keepOverdue takes over a cleanup whose time is up, or reports false if the caller must give up on it.
func (r *Releaser) keepOverdue(c *cleanup) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	answered := c.repeatAt != 0
	if !c.abandoned || answered || r.closing || len(r.overdue) >= maxSpeculativeReleases {
		return false
	}
	r.overdue.push(c)
	if len(r.overdue) == 1 {
		r.wg.Go(func() { r.workOverdue(c) })
	}
	return true
}

// workOverdue performs the overdue cleanups in order, until none is left.
func (r *Releaser) workOverdue(first *cleanup) {
	for c := first; c != nil; c = r.nextOverdue() {
		r.retryOverdue(c)
	}
}

// retryOverdue sends a release until the store responds, or gives up on it.
func (r *Releaser) retryOverdue(c *cleanup) {
	giveUpAt := c.giveUpAt.Add(maxFreeze)
	for r.overdueCtx.Err() == nil && driver.Now() < giveUpAt {
		if answered := r.attempt(r.overdueCtx, c, giveUpAt); answered {
			r.repeatLater(c)
			return
		}
		retry.SleepJitter(r.overdueCtx, overdueRetryDelay)
	}
	r.giveUp(c)
}

// nextOverdue removes the first overdue cleanup, and returns the next one or nil.
func (r *Releaser) nextOverdue() *cleanup {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.overdue.pop()
	if len(r.overdue) == 0 {
		return nil
	}
	return r.overdue[0]
}
