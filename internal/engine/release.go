package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/eventlog"
)

// Release implements holdfast.Lease.Release.
func (l *Lease) Release() error { return l.ReleaseAfter(0) }

// ReleaseAfter implements holdfast.Lease.ReleaseAfter.
func (l *Lease) ReleaseAfter(delay time.Duration) error { return l.release(delay, nil) }

// ReleaseAfterWork is the second half of Do. It releases the lease of work that has returned workErr, and returns the
// error for the caller of Do. It also reports whether the lock was lost for a reason other than HoldAtMost.
func (l *Lease) ReleaseAfterWork(workErr error) (lost bool, err error) {
	closing := errors.Is(context.Cause(l.ctx), ErrClosed)
	var loss error
	if cause, ok := errors.AsType[LossError](workErr); ok {
		loss = fmt.Errorf("%w: %w", driver.ErrLost, cause.Cause)
	}
	// Any other failure to release does not concern the caller: the work is done, and the client keeps trying.
	err = workErr
	releaseErr := l.release(0, loss)
	switch {
	case errors.Is(releaseErr, ErrHeldTooLong):
		err = errors.Join(err, releaseErr)
	case errors.Is(releaseErr, driver.ErrLost):
		lost = true
		err = errors.Join(err, releaseErr)
	}
	if closing && err != nil {
		err = errors.Join(err, l.client.wrap("hold", l.Name(), ErrClosed))
	}
	return lost, err
}

// release implements ReleaseAfter. If loss is not nil, it must match ErrLost, and the lease is reported as lost.
func (l *Lease) release(delay time.Duration, loss error) error {
	c := l.client
	delay, delayErr := c.limitDelay(delay)
	l.checkDeadline()
	pending, err := l.endWithRelease(delay)
	if pending == nil {
		if l.state.CompareAndSwap(stateAbandoned, stateLost) {
			c.releaseAbandoned(l)
		}
		return c.wrap("release", l.Name(), err)
	}
	defer c.wg.Done()

	err = errors.Join(err, loss, delayErr, pending.send())
	if e := pending.logEntry; e != nil {
		e.Err = err
		if errors.Is(err, driver.ErrLost) {
			e.Kind = eventlog.Lost
			e.Delay = 0
		}
		e.Write(l.ctx, c.opts.Logger)
	}
	err = c.wrap("release", l.Name(), err)
	if errors.Is(err, driver.ErrLost) {
		l.emit(EventLost, err)
	} else {
		l.emit(EventReleased, err)
	}
	return err
}

// limitDelay returns the release delay closest to the given one that the client can apply, and an error if that falls
// short of the request.
func (c *Client) limitDelay(delay time.Duration) (time.Duration, error) {
	if delay <= 0 {
		return 0, nil
	}
	info := c.store.Info()
	longest := maxHoldTime // the client keeps renewing the lock
	if info.Detach {
		_, longest = info.TTLRange()
	}
	return min(delay, longest), info.CheckDelay(delay)
}

// endWithRelease ends an active lease. The caller must send the returned release and then call client.wg.Done. The
// error is ErrHeldTooLong if the maximum hold time has elapsed. If the lease had already ended, endWithRelease returns
// no release, and the reason as the error.
func (l *Lease) endWithRelease(delay time.Duration) (*pendingRelease, error) {
	c, h := l.client, l.hold
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := l.stateErr(); err != nil {
		return nil, err
	}
	c.wg.Add(1)
	var err error
	if h.heldTooLong() {
		err = ErrHeldTooLong
	}
	l.end(stateReleased)
	l.cancel(cmp.Or(err, ErrReleased))
	h.removeLease(l)
	if delay > 0 {
		h.keepUntil = max(h.keepUntil, driver.Now().Add(delay))
		h.noHandOff = true
	}
	if len(h.leases) > 0 {
		return &pendingRelease{}, err
	}
	var entry *eventlog.Entry
	if c.opts.Logger != nil {
		entry = l.logEntry(eventlog.Released) // timed before a hand-off, so that it precedes the next grant
		entry.Delay = h.remainingMinimum()
	}
	pending := h.prepareRelease()
	pending.logEntry = entry
	return pending, err
}

// prepareRelease gives up a hold that has no leases. The caller must hold client.mu, and must send the returned release
// once it has unlocked client.mu.
func (h *hold) prepareRelease() *pendingRelease {
	c, q := h.client, h.queue
	switch {
	case h.ended:
		return &pendingRelease{}
	case h.queued() && q.canHandOff():
		q.handOff() // the next goroutine now owns the hold, so the store must keep it
		return &pendingRelease{}
	case h.remainingMinimum() > 0 && !c.store.Info().Detach:
		h.lingering = true
		h.enforceHoldTime()
		return &pendingRelease{}
	}
	p := &pendingRelease{client: c, grant: h.storeHold(), keepUntil: h.keepUntil, adoption: h.adoption}
	h.untrack()
	if h.adoption != nil {
		h.adoption.untrack()
	}
	if h.queued() && !q.inStoreCall {
		// Keep the next waiter back until the release completes, so that it finds the lock free.
		q.inStoreCall = true
		p.queue = q
	}
	h.leaveQueue()
	return p
}

// releaseInBackground gives up a hold that has no leases without waiting for the store. The caller must hold
// client.mu.
func (h *hold) releaseInBackground() {
	p := h.prepareRelease()
	h.client.wg.Go(func() { _ = p.send() })
}

// A pendingRelease is the part of a release that needs the store. The zero value has nothing to send.
type pendingRelease struct {
	client    *Client
	grant     *driver.Hold
	keepUntil driver.Instant
	queue     *queue // if not nil, its next waiter is held back until the release is done
	adoption  *hold
	logEntry  *eventlog.Entry // if not nil, the caller writes it once the outcome is known
}

// send releases the lock. If the store is unavailable, the client keeps trying in the background.
func (p *pendingRelease) send() error {
	if p.grant == nil {
		return nil
	}
	if p.queue != nil {
		defer p.queue.endStoreCall()
	}
	if p.adoption == nil {
		return p.client.release(p.grant, p.keepUntil)
	}

	// Once the adoption lock is gone, another client can adopt the handle, and this release would take the lock from it.
	// So the adoption lock goes last, and retries, which last for the hold's TTL, stop before the adoption lock expires.
	ctx, cancel := netcall.WithTimeout(context.Background(), min(p.adoptionTimeLeft(), driver.RequestTimeout))
	defer cancel()
	err := p.client.store.Release(ctx, p.grant, until(p.keepUntil))
	if !errors.Is(err, driver.ErrUnavailable) {
		_ = p.client.release(p.adoption.Hold, 0)
	} else if left := p.adoptionTimeLeft(); left >= driver.RequestTimeout {
		limited := *p.grant
		limited.TTL = left
		p.client.releaser.Release(&limited, until(p.keepUntil))
	}
	return err
}

func (p *pendingRelease) adoptionTimeLeft() time.Duration { return until(p.adoption.trustedUntil()) }

// release releases a grant so that the lock is free at keepUntil, or now if that has passed. If the store is
// unavailable, the client keeps trying in the background.
func (c *Client) release(grant *driver.Hold, keepUntil driver.Instant) error {
	ctx, cancel := netcall.WithRequestTimeout(context.Background())
	defer cancel()
	err := c.store.Release(ctx, grant, until(keepUntil))
	if errors.Is(err, driver.ErrUnavailable) {
		c.releaser.Release(grant, until(keepUntil))
	}
	return err
}
