package holdfast

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Do runs fn while it holds name. The ctx of fn ends with the caller's and when the lock is lost; fn should
// return then. Do returns the error of fn, joined with ErrLost if the lock was lost while fn ran. If the lock
// cannot be had, fn does not run.
func (c *Client) Do(ctx context.Context, name string, fn func(ctx context.Context) error, opts ...AcquireOption) error {
	lease, err := c.acquire(ctx, name, opts, true)
	if err != nil {
		return err
	}
	defer lease.Release() //nolint:errcheck // if fn panics; else it is released already
	err = fn(lease.ctx)
	if lost := lease.Release(); errors.Is(lost, ErrLost) {
		return errors.Join(err, lost)
	}
	return err
}

// Acquire takes name and gives a lease, which is renewed until it is released. It waits until ctx ends, also
// while the store is down.
func (c *Client) Acquire(ctx context.Context, name string, opts ...AcquireOption) (*Lease, error) {
	return c.acquire(ctx, name, opts, false)
}

// acquire gives a lease. If it is tied, its context ends with ctx.
func (c *Client) acquire(ctx context.Context, name string, opts []AcquireOption, tied bool) (*Lease, error) {
	began := driver.Now()
	r, err := c.newCall(name, opts)
	if err != nil {
		return nil, c.wrap("acquire", name, err)
	}
	e := Event{Type: EventWaiting, Context: ctx, Name: name, Label: r.Label}
	c.emit(e)
	lease, err := c.take(ctx, r, tied)
	if err != nil {
		err = c.wrap("acquire", name, err)
		e.Type, e.Duration, e.Err = EventFailed, driver.Now().Sub(began), err
		c.emit(e)
		return nil, err
	}
	e.Type, e.Duration, e.Token, e.Class = EventAcquired, lease.since.Sub(began), lease.token, lease.Class()
	c.emit(e)
	return lease, nil
}

func (c *Client) take(ctx context.Context, r *call, tied bool) (*Lease, error) {
	wait, end, err := c.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	if r.wait > 0 {
		var cancel context.CancelFunc
		wait, cancel = context.WithTimeout(wait, r.wait)
		defer cancel()
	}
	for ctx.Err() == nil {
		outer := c.within(ctx, r.Name)
		h, err := c.grant(wait, r, outer)
		switch {
		case err != nil && c.ctx.Err() != nil:
			return nil, ErrClosed
		case err != nil && ctx.Err() != nil:
			return nil, fmt.Errorf("%w: %w", err, ctx.Err())
		case err != nil:
			return nil, err
		}
		if lease := c.newLease(ctx, h, outer, tied); lease != nil {
			return lease, nil
		}
		r.Owner = c.newOwner() // the hold ended before the caller could have it
	}
	return nil, ctx.Err()
}

// grant gets a hold from outer, which is a lease of the caller or nil, from another goroutine, or from the store.
func (c *Client) grant(ctx context.Context, r *call, outer *Lease) (*hold, error) {
	if outer != nil {
		if !r.reentrant || !outer.hold.Exclusive() && outer.hold.Limit != r.Limit {
			return nil, ErrSelfDeadlock
		}
		return outer.hold, nil
	}
	if !r.Exclusive() || r.unfair {
		g, err := c.ask(ctx, r)
		if err != nil {
			return nil, err
		}
		return c.keep(g, nil)
	}
	l, h, err := c.stand(ctx, r)
	if h != nil || err != nil {
		return h, err
	}
	g, err := c.ask(ctx, r)
	if err != nil {
		c.gaveUp(l)
		return nil, err
	}
	return c.keep(g, l)
}

// ask asks the store, again if it is down or if the call polls, until ctx ends.
func (c *Client) ask(ctx context.Context, r *call) (*driver.Hold, error) {
	patient := !r.bounded || r.wait > 0
	for pause := 2 * time.Millisecond; ; pause = min(2*pause, 200*time.Millisecond) {
		h, err := c.store.Acquire(ctx, &r.Request)
		c.heard(ctx, err)
		if err == nil && c.fresh(ctx, h) {
			return h, nil
		}
		if h != nil { // a grant that came too late, or a wait that the store cannot go on with
			c.undo.Release(h)
			r.Owner = c.newOwner()
		}
		held := errors.Is(err, ErrHeld)
		again := patient && (err == nil || errors.Is(err, ErrUnavailable) || held && r.unfair)
		if again && driver.SleepJitter(ctx, pause) {
			continue
		}
		if h == nil && (r.Wait || !held) {
			c.undo.Release(&driver.Hold{Request: r.Request})
		}
		return nil, cmp.Or(err, ErrUnavailable)
	}
}

// fresh renews a hold that took long to arrive. If it cannot, the hold is of no use.
func (c *Client) fresh(ctx context.Context, h *driver.Hold) bool {
	now := driver.Now()
	if h.ValidFor == 0 || now.Sub(h.ValidFrom) < h.ValidFor/3 {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, min(c.patience(), h.ValidFor/3))
	defer cancel()
	if c.store.Renew(ctx, []*driver.Hold{h})[0] != nil {
		return false
	}
	h.ValidFrom = now
	return true
}

// newCall gathers and checks what an acquire asks for.
func (c *Client) newCall(name string, opts []AcquireOption) (*call, error) {
	r := &call{}
	r.Name, r.Label, r.TTL, r.Owner = c.opts.Prefix+name, c.opts.Label, c.opts.TTL, c.newOwner()
	for _, o := range opts {
		o(r)
	}
	r.Wait = !r.unfair && (!r.bounded || r.wait > 0)
	var errs []error
	if name == "" {
		errs = append(errs, fmt.Errorf("%w name: it is empty", ErrInvalid))
	}
	if r.Limit < -1 {
		errs = append(errs, fmt.Errorf("%w limit: it must be at least 1", ErrInvalid))
	}
	if r.wait < 0 {
		errs = append(errs, fmt.Errorf("%w wait %v: it is negative", ErrInvalid, r.wait))
	}
	errs = append(errs, checkText("name", r.Name, maxName), checkText("label", r.Label, maxLabel))
	return r, errors.Join(errs...)
}
