package holdfast

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// The goroutines of a process that want a name exclusively stand in a line of their own, and one at a time
// asks the store. What it gets is handed from one to the next without a word to the store, for a turn; then
// the first in the line asks the store, so that the process queues like all others.
const (
	turn      = 10 * time.Millisecond
	maxPasses = 255 // a lease's token has 8 bits for them
)

// stand waits in the line of r.Name. It returns a hold that was handed over, or the line, if the caller is to
// ask the store and to call keep or gaveUp then.
func (c *Client) stand(ctx context.Context, r *call) (*line, *hold, error) {
	c.mu.Lock()
	l := c.lines[r.Name]
	if l == nil {
		l = &line{name: r.Name, asking: true}
		c.lines[r.Name] = l
		c.mu.Unlock()
		return l, nil, nil
	}
	if !r.Wait {
		defer c.mu.Unlock()
		return nil, nil, c.refusal(l)
	}
	w := &waiter{r.Label, driver.Now(), make(chan *hold, 1)}
	l.waiters = append(l.waiters, w)
	if w.since < l.turnEnd {
		c.timeTurn(l)
	} else {
		c.next(l)
	}
	c.mu.Unlock()
	select {
	case h := <-w.ready:
		return l, h, nil
	case <-ctx.Done():
		return nil, nil, c.leave(l, w)
	}
}

// refusal is the error of those who do not wait any longer. A call without an answer means that the store is down,
// but not for long: once it is back, the next call may wait in its queue, and tells nothing meanwhile.
func (c *Client) refusal(l *line) error {
	down := driver.Instant(c.down.Load())
	switch {
	case l.hold != nil:
		return driver.HeldError(l.hold.Label)
	case down != 0 && driver.Now().Sub(down) < c.opts.TTL/2+200*time.Millisecond:
		return ErrUnavailable
	}
	return ErrHeld
}

// leave takes a waiter out of the line. What it was given in the last moment goes to the next.
func (c *Client) leave(l *line, w *waiter) error {
	c.mu.Lock()
	err := c.refusal(l)
	if i := slices.Index(l.waiters, w); i >= 0 {
		l.waiters = slices.Delete(l.waiters, i, i+1)
		c.mu.Unlock()
		return err
	}
	c.mu.Unlock()
	if h := <-w.ready; h != nil {
		c.wg.Go(func() { _ = c.free(h) })
	} else {
		c.gaveUp(l)
	}
	return err
}

// timeTurn sees to it that the first in the line asks the store when the turn is over.
func (c *Client) timeTurn(l *line) {
	h := l.hold
	if h == nil || h.timed || len(l.waiters) == 0 {
		return
	}
	h.timed = true
	time.AfterFunc(l.turnEnd.Sub(driver.Now()), func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if l.hold == h {
			c.next(l)
		}
	})
}

// next lets the first in the line ask the store, unless somebody does.
func (c *Client) next(l *line) {
	switch {
	case l.asking:
	case len(l.waiters) > 0:
		l.asking = true
		l.pop() <- nil
	case l.hold == nil:
		delete(c.lines, l.name)
	}
}

func (l *line) pop() chan *hold {
	w := l.waiters[0]
	l.waiters[0] = nil
	l.waiters = l.waiters[1:]
	return w.ready
}

// gaveUp is called by who has asked the store in vain, or released the hold there.
func (c *Client) gaveUp(l *line) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l.asking = false
	c.next(l)
}

// pass hands the hold of a line to the next who waits in it, if the turn is not over.
func (c *Client) pass(l *line, h *hold) bool {
	now := driver.Now()
	if l.asking || h.kept || len(l.waiters) == 0 || l.waiters[0].label != h.Label || now >= l.turnEnd || !h.trusted(now) {
		return false
	}
	h.passes++
	l.pop() <- h
	if h.passes == maxPasses {
		l.turnEnd = now
		c.next(l)
	}
	return true
}

// free hands the hold to the next who waits in this process, or gives it back to the store.
func (c *Client) free(h *hold) error {
	c.mu.Lock()
	l := h.line
	if h.gone || l != nil && l.hold == h && c.pass(l, h) {
		c.mu.Unlock()
		return nil
	}
	h.gone = true
	delete(c.holds, h)
	acts := false // for the line, so that the next asks when the name is free
	if l != nil && l.hold == h {
		l.hold = nil
		acts = !l.asking
		l.asking = true
	}
	c.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), c.patience())
	defer cancel()
	err := c.store.Release(ctx, h.Hold)
	if errors.Is(err, ErrUnavailable) {
		c.undo.Release(h.Hold)
	}
	if acts {
		c.gaveUp(l)
	}
	return err
}
