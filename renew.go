package holdfast

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// keep begins to renew what the store granted to the one who asked for l, which may be nil.
func (c *Client) keep(g *driver.Hold, l *line) (*hold, error) {
	h := &hold{Hold: g, line: l}
	h.prove(g.ValidFrom)
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		c.undo.Release(g)
		return nil, ErrClosed
	}
	c.holds[h] = struct{}{}
	if !c.renewing {
		c.renewing = true
		c.wg.Go(c.renewLoop)
	}
	var old *hold
	if l != nil {
		old = l.hold
		l.hold, l.asking, l.turnEnd = h, false, driver.Now().Add(turn)
		c.timeTurn(l)
	}
	c.mu.Unlock()
	if old != nil { // the store has let it go, or this grant could not be
		c.lose(old, ErrLost)
	}
	return h, nil
}

// renewLoop runs while the client has holds. Its tick is the only timer of leases: Go's timers stand still
// while the machine is suspended, and a tick comes soon after.
func (c *Client) renewLoop() {
	step := min(c.opts.TTL/30, time.Second)
	ticker := time.NewTicker(step)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-c.ctx.Done():
			return
		}
		due, late, idle := c.look(driver.Now(), step)
		if idle {
			return
		}
		for _, h := range late {
			c.lose(h, errLate)
		}
		for batch := range slices.Chunk(due, max(c.info.MaxRenewBatch, 1)) {
			c.wg.Go(func() { c.renew(batch) })
		}
	}
}

var errLate = errors.New("it could not be renewed in time")

// look finds the holds that are due for renewal, and those that cannot be trusted until the next tick.
func (c *Client) look(now driver.Instant, step time.Duration) (due, late []*hold, idle bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for h := range c.holds {
		switch {
		case h.gone:
			if now >= h.over {
				delete(c.holds, h)
				if !h.kept { // else another client may have it
					c.undo.Release(h.Hold)
				}
			}
		case !h.trusted(now.Add(step)):
			late = append(late, h)
		case !h.busy && now.Sub(h.proved) >= c.opts.TTL/3:
			h.busy = true
			due = append(due, h)
		}
	}
	c.renewing = len(c.holds) > 0
	return due, late, !c.renewing
}

// renew asks the store to renew holds that are marked as busy, and gives its answers. A hold for which there was
// none is due again at the next tick, until its deadline comes.
func (c *Client) renew(holds []*hold) []error {
	sent := driver.Now()
	limit := c.opts.TTL / 6
	if c.info.MaxRenewBatch <= 1 { // a call that is cut would end the connection, and with it the lock
		limit = max(limit, driver.Instant(holds[0].deadline.Load()).Sub(sent))
	}
	ctx, cancel := context.WithTimeout(c.ctx, limit)
	defer cancel()
	held := make([]*driver.Hold, len(holds))
	for i, h := range holds {
		held[i] = h.Hold
	}
	errs := c.store.Renew(ctx, held)
	c.mu.Lock()
	for i, h := range holds {
		h.busy = false
		if errs[i] == nil {
			h.prove(sent)
		}
	}
	c.mu.Unlock()
	for i, h := range holds {
		if errors.Is(errs[i], ErrLost) {
			c.lose(h, errs[i])
		} else {
			c.heard(ctx, errs[i])
		}
	}
	return errs
}

// lose ends the leases of a hold. The store is told when it has surely let the hold run out, so that nobody
// else begins while the work of the old holder winds down.
func (c *Client) lose(h *hold, why error) {
	c.mu.Lock()
	if h.gone {
		c.mu.Unlock()
		return
	}
	leases := h.end(lost)
	if errors.Is(why, errLate) {
		h.over = h.proved.Add(h.ValidFor)
	}
	if l := h.line; l != nil && l.hold == h {
		l.hold = nil
		c.next(l)
	}
	c.mu.Unlock()
	for _, l := range leases {
		l.cancel(ErrLost)
		go l.emit(EventLost, why) // a slow hook must not delay renewals
	}
}

// Renew asks the store now whether the lock is still held, and extends it. ErrLost means that it is not;
// ErrUnavailable that the store did not answer, and that the lease holds until its deadline.
func (l *Lease) Renew(ctx context.Context) error {
	c := l.client
	c.mu.Lock()
	for l.hold.busy {
		c.mu.Unlock()
		if !driver.SleepJitter(ctx, 2*time.Millisecond) {
			return c.wrap("renew", l.Name(), errors.Join(ErrUnavailable, ctx.Err()))
		}
		c.mu.Lock()
	}
	err := l.over()
	if err != nil {
		c.mu.Unlock()
		return c.wrap("renew", l.Name(), err)
	}
	l.hold.busy = true
	answer := make(chan error, 1)
	c.wg.Go(func() { answer <- c.renew([]*hold{l.hold})[0] }) // it goes on when ctx ends: see the limit in renew
	c.mu.Unlock()
	select {
	case err = <-answer:
	case <-ctx.Done():
		err = errors.Join(ErrUnavailable, ctx.Err())
	}
	return c.wrap("renew", l.Name(), cmp.Or(l.over(), err)) // it may have ended meanwhile
}
