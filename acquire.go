package holdfast

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/claim"
)

// Do acquires the named lock as [Client.Acquire] does, calls fn, and releases the lock when fn returns or panics. If
// the lock cannot be acquired, Do returns the error without calling fn.
//
// The context passed to fn is canceled when ctx is, when the lock is lost, and when the client is closed; fn should
// then return promptly. Do returns fn's error, joined with [ErrLost] if the lock was lost before fn returned, with
// [ErrHeldTooLong] if fn outlasted [HoldAtMost], and with [ErrClosed] if Close interrupted fn.
func (c *Client) Do(ctx context.Context, name string, fn func(ctx context.Context) error, opts ...AcquireOption) error {
	_, err := c.do(ctx, name, fn, opts)
	return err
}

// do implements Do. It also reports whether the lock was lost for a reason other than HoldAtMost, which err cannot
// show reliably: fn may return ErrLost for a different lock.
func (c *Client) do(
	ctx context.Context, name string, fn func(context.Context) error, opts []AcquireOption,
) (lost bool, err error) {
	lease, err := c.acquire(ctx, ctx, name, opts)
	if err != nil {
		return false, err
	}
	lease.startHoldTimer()
	defer func() {
		if errors.Is(context.Cause(lease.ctx), ErrClosed) {
			err = errors.Join(err, c.wrap("hold", name, ErrClosed))
		}
		switch releaseErr := lease.Release(); {
		case errors.Is(releaseErr, ErrHeldTooLong):
			err = errors.Join(err, releaseErr)
		case errors.Is(releaseErr, ErrLost):
			lost, err = true, errors.Join(err, releaseErr)
		}
	}()
	return false, fn(lease.ctx)
}

// Acquire blocks until it obtains the named lock, ctx is done, or the [Wait] timeout elapses. It keeps retrying while
// the store is unavailable. The lease is renewed in the background until it is released or lost; canceling ctx later
// does not release it.
//
// A name is any nonempty UTF-8 string without control characters, at most 1,024 bytes long including the client's
// prefix.
//
// If the wait is cut short, the error matches [ErrHeld] or [ErrUnavailable], and also ctx.Err() if ctx is done.
// Acquire returns [ErrInvalid] for a bad name or option, [ErrUnsupported] if the store lacks the lock mode,
// [ErrSelfDeadlock] if ctx already carries this lock (see [Reentrant]), and [ErrClosed] after Close.
func (c *Client) Acquire(ctx context.Context, name string, opts ...AcquireOption) (*Lease, error) {
	lease, err := c.acquire(ctx, context.WithoutCancel(ctx), name, opts)
	if err == nil {
		lease.startHoldTimer()
	}
	return lease, err
}

// TryAcquire is like [Client.Acquire] but makes a single attempt, ignoring any [Wait] option. It returns [ErrHeld]
// if the lock is taken and [ErrUnavailable] if the store does not respond within 3 seconds.
func (c *Client) TryAcquire(ctx context.Context, name string, opts ...AcquireOption) (*Lease, error) {
	return c.Acquire(ctx, name, append(slices.Clip(opts), Wait(0))...)
}

// acquire returns a lease whose context derives from parent, and emits the events for the attempt. The caller
// must start the lease's hold timer.
func (c *Client) acquire(ctx, parent context.Context, name string, opts []AcquireOption) (*Lease, error) {
	a, err := c.newAcquisition(name, opts)
	if err != nil {
		return nil, c.wrap("acquire", name, err)
	}
	e := Event{Type: EventWaiting, Context: ctx, Name: name, Label: a.label}
	c.emit(e)
	lease, err := a.run(ctx, parent)
	e.Duration = driver.Now().Sub(a.start)
	if err != nil {
		e.Type, e.Err = EventFailed, c.wrap("acquire", name, err)
	} else {
		e.Type, e.Token, e.Class = EventAcquired, lease.token, lease.Class()
	}
	c.emit(e)
	return lease, e.Err
}

// The delay between attempts doubles from minBackoff to maxBackoff.
const (
	minBackoff = 2 * time.Millisecond
	maxBackoff = 200 * time.Millisecond
)

// An acquisition is the state of one call to acquire.
type acquisition struct {
	acquireOptions
	client  *Client
	request driver.Request
	start   driver.Instant
	lastErr error // the latest known reason for waiting
}

// newAcquisition applies and validates the options.
func (c *Client) newAcquisition(name string, opts []AcquireOption) (*acquisition, error) {
	a := &acquisition{client: c, start: driver.Now()}
	a.acquireOptions = acquireOptions{ttl: c.opts.TTL, label: c.opts.Label, limit: 1}
	for _, opt := range opts {
		opt(&a.acquireOptions)
	}
	a.request = driver.Request{Owner: driver.NewOwner(), Label: a.label, Limit: driver.ExclusiveLimit, TTL: a.ttl}
	if name != "" { // the prefix alone is not a name
		a.request.Name = c.opts.Prefix + name
	}
	var limitErr, waitErr error
	switch {
	case a.shared:
		a.request.Limit = driver.SharedLimit
	case a.limit < 1:
		limitErr = fmt.Errorf("%w limit %d: must be at least 1", ErrInvalid, a.limit)
	default:
		a.request.Limit = a.limit
	}
	if a.timeout < 0 {
		waitErr = fmt.Errorf("%w wait %v: must not be negative", ErrInvalid, a.timeout)
	}
	return a, errors.Join(a.request.Validate(), limitErr, waitErr, c.info.CheckTTL(a.ttl), a.holdTime.validate(&c.info))
}

// run obtains a hold and creates a lease on it. It starts over if the hold ends in between.
func (a *acquisition) run(ctx, parent context.Context) (*Lease, error) {
	c := a.client
	callCtx, end, err := c.beginCall(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	for ctx.Err() == nil {
		enclosing := c.enclosingLease(ctx, a.request.Name)
		h, err := a.obtain(callCtx, enclosing)
		switch {
		case err != nil && c.callCtx.Err() != nil:
			return nil, ErrClosed
		case err != nil && ctx.Err() != nil:
			return nil, fmt.Errorf("%w: %w", err, ctx.Err())
		case err != nil:
			return nil, err
		}
		if lease, err := newLease(parent, h, enclosing, a.holdTime); !errors.Is(err, ErrLost) {
			return lease, err
		}
		a.request.Owner = driver.NewOwner()
	}
	return nil, ctx.Err()
}

// obtain returns the enclosing lease's hold if there is one, and otherwise competes for the lock.
func (a *acquisition) obtain(ctx context.Context, enclosing *Lease) (*hold, error) {
	if enclosing != nil {
		return a.reenter(enclosing)
	}
	if !a.hasTimeout {
		return a.compete(ctx, ctx, true)
	}
	deadline := a.start.Add(a.timeout)
	if a.timeout < driver.RequestTimeout {
		// The timeout could interrupt the first request, so start with an attempt that is not subject to it.
		h, err := a.compete(ctx, ctx, false)
		if !isTemporary(err) || driver.Now() >= deadline {
			return h, err
		}
		a.lastErr = err
	}
	waitCtx, cancel := context.WithTimeout(ctx, deadline.Sub(driver.Now()))
	defer cancel()
	return a.compete(ctx, waitCtx, true)
}

// reenter returns the enclosing lease's hold if the options allow sharing it.
func (a *acquisition) reenter(enclosing *Lease) (*hold, error) {
	h := enclosing.hold
	switch {
	case !a.reentrant || !h.Exclusive() && h.Limit != a.request.Limit:
		return nil, ErrSelfDeadlock
	case !a.holdTime.isZero() && a.holdTime != enclosing.holdTime:
		return nil, fmt.Errorf("%w option: a reentrant acquire cannot change HoldAtLeast or HoldAtMost; "+
			"set them on the outermost one", ErrInvalid)
	}
	return h, nil
}

func isTemporary(err error) bool { return errors.Is(err, ErrHeld) || errors.Is(err, ErrUnavailable) }

// compete gets a hold from another goroutine or from the store. With wait, it keeps trying until waitCtx is done.
func (a *acquisition) compete(ctx, waitCtx context.Context, wait bool) (*hold, error) {
	q, h, err := a.waitLocal(waitCtx, wait)
	if h != nil || err != nil {
		return h, err
	}
	grant, err := a.acquireFromStore(ctx, waitCtx, wait)
	if err != nil {
		if q != nil {
			q.endStoreCall()
		}
		return nil, err
	}
	return a.client.track(grant, q)
}

// waitLocal waits in the client's queue for the lock. If it returns neither a hold nor an error, the caller must call
// the store, and then complete that call on the returned queue unless it is nil.
func (a *acquisition) waitLocal(ctx context.Context, wait bool) (*queue, *hold, error) {
	if !a.request.Exclusive() || a.unfair {
		return nil, nil, nil
	}
	c := a.client
	c.mu.Lock()
	q := c.queues[a.request.Name]
	if q != nil && wait {
		a.lastErr = q.waitReason()
		w := q.join(&a.request)
		c.mu.Unlock()
		h, err := q.wait(ctx, w)
		return q, h, err
	}
	defer c.mu.Unlock()
	switch {
	case q == nil:
		q = &queue{client: c, name: a.request.Name, inStoreCall: true}
		c.queues[q.name] = q
		return q, nil, nil
	case q.hold != nil && q.hold.validAt(driver.Now()):
		return nil, nil, q.waitReason()
	}
	return nil, nil, nil // with no local holder, only the store knows whether the lock is free
}

// acquireFromStore calls the store once or, with wait, retries temporary errors until waitCtx is done. A grant that
// arrives in time is claimed under ctx.
func (a *acquisition) acquireFromStore(ctx, waitCtx context.Context, wait bool) (*driver.Hold, error) {
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		r := a.request
		r.TTL, r.Wait = claim.InitialTTL(a.client.store, a.ttl, a.client.opts.TTL), wait && !a.unfair
		grant, err := a.callStore(waitCtx, &r)
		if err == nil {
			if grant, err = claim.Grant(ctx, a.client.store, grant, a.ttl); err == nil {
				return grant, nil
			}
		}
		if grant != nil {
			a.abandon(grant)
		}
		if wait && isTemporary(err) && driver.SleepJitter(waitCtx, backoff) {
			continue
		}
		if grant == nil && (wait || !errors.Is(err, ErrHeld)) {
			a.abandon(&driver.Hold{Request: r})
		}
		return nil, err
	}
}

// callStore calls Store.Acquire. A request interrupted by the end of the wait is no evidence of an outage, so in that
// case callStore returns the previous reason for waiting.
func (a *acquisition) callStore(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	grant, err := a.client.store.Acquire(ctx, r)
	if a.lastErr != nil && ctx.Err() != nil && errors.Is(err, ErrUnavailable) {
		return grant, a.lastErr
	}
	a.client.recordHealth(ctx, err)
	a.lastErr = err
	return grant, err
}

// abandon releases h in the background and switches to a new owner, which that release cannot affect.
func (a *acquisition) abandon(h *driver.Hold) {
	a.client.releaser.Release(h, 0)
	a.request.Owner = driver.NewOwner()
}
