package holdfast

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// track starts renewing a grant. If q is not nil, the grant completes the caller's store call for that queue.
func (c *Client) track(grant *driver.Hold, q *queue) (*hold, error) {
	h := &hold{Hold: grant, client: c, queue: q}
	h.extendDeadline(grant.ValidFrom)

	c.mu.Lock()
	if c.closed {
		h.cleanUp()
		c.mu.Unlock()
		return nil, ErrClosed
	}
	if c.holds[h.TTL] == nil {
		c.holds[h.TTL] = holdSet{}
		c.wg.Go(func() { c.renewLoop(grant.TTL) })
	}
	c.holds[h.TTL][h] = struct{}{}
	var previous *hold
	if q != nil {
		previous = q.hold
		q.startTurn(h)
	}
	c.mu.Unlock()

	if previous != nil {
		// The store granted an exclusive lock again, so it no longer has the previous hold.
		previous.lose(ErrLost)
	}
	return h, nil
}

// renewLoop renews the holds with the given TTL and enforces their deadlines, until none are left. It uses a short
// tick instead of a timer per hold because Go's timers do not advance while the machine is suspended.
func (c *Client) renewLoop(ttl time.Duration) {
	interval := min(ttl/30, time.Second)
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-c.renewCtx.Done():
			return
		}
		due, expiring, done := c.scanHolds(ttl, interval)
		if done {
			return
		}
		for _, h := range expiring {
			h.lose(errNotRenewed)
		}
		for batch := range slices.Chunk(due, max(c.store.Info().MaxRenewBatch, 1)) {
			c.wg.Go(func() { c.renew(batch) })
		}
	}
}

// scanHolds cleans up lost holds with the given TTL. It returns the holds that are due for renewal, marked as in
// flight, and those whose deadline falls within the next interval. It reports done if no holds remain.
func (c *Client) scanHolds(ttl, interval time.Duration) (due, expiring []*hold, done bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := driver.Now()
	for h := range c.holds[ttl] {
		switch {
		case h.ended:
			if now >= h.cleanupAt {
				h.untrack()
				h.cleanUp()
			}
		case !h.validAt(now.Add(interval)):
			expiring = append(expiring, h)
		case h.renewalDue(now, interval):
			h.renewal = make(chan struct{})
			due = append(due, h)
		}
		if h.timer != nil {
			h.timer.enforce()
		}
	}
	if done = len(c.holds[ttl]) == 0; done {
		delete(c.holds, ttl)
	}
	return due, expiring, done
}

// renew renews holds that share a TTL and are marked as in flight, and returns one result per hold. A hold whose
// outcome is unknown is retried at the next tick.
func (c *Client) renew(holds []*hold) []error {
	grants := make([]*driver.Hold, len(holds))
	c.mu.Lock()
	for i, h := range holds {
		grants[i] = h.storeHold()
	}
	c.mu.Unlock()

	sent := driver.Now()
	ctx, cancel := c.renewalContext(holds[0])
	defer cancel()
	errs := c.store.Renew(ctx, grants)

	c.mu.Lock()
	for i, h := range holds {
		close(h.renewal)
		h.renewal, h.renewalErr = nil, errs[i]
		// A confirmation that arrives after the deadline must not revive the lease.
		if errs[i] == nil && !h.ended && h.validAt(driver.Now()) {
			h.extendDeadline(sent)
		}
	}
	c.mu.Unlock()

	for i, h := range holds {
		if errors.Is(errs[i], ErrLost) {
			h.lose(errs[i])
		} else {
			c.recordHealth(ctx, errs[i])
		}
	}
	return errs
}

// renewalContext returns the context for one attempt to renew h. Its timeout normally leaves room for retries.
// Canceling a request on a connection-bound store would free the lock. On those stores the attempt may run until
// the deadline, and Close gives it one more request timeout to finish.
func (c *Client) renewalContext(h *hold) (context.Context, context.CancelFunc) {
	if !c.store.Info().ConnectionBound {
		return context.WithTimeout(c.renewCtx, min(h.TTL/4, driver.RequestTimeout))
	}
	remaining := driver.Instant(h.deadline.Load()).Sub(driver.Now())
	ctx, cancel := context.WithTimeout(context.Background(), min(remaining, h.TTL))
	stop := context.AfterFunc(c.renewCtx, func() { time.AfterFunc(driver.RequestTimeout, cancel) })
	return ctx, func() {
		stop()
		cancel()
	}
}
