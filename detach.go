package holdfast

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/handle"
)

var errDetachUnsupported = fmt.Errorf("%w: its locks cannot outlive the client", ErrUnsupported)

// Detach ends the lease without releasing the lock and returns a handle, an opaque string that any client of the same
// store can pass to [Client.Adopt] to take over the lock. Treat the handle as a secret, and give it to only one user
// at a time.
//
// Detach renews the lock one last time, so it expires one TTL later unless it is adopted. The lease's context is
// canceled with the cause [ErrReleased].
//
// Detach returns [ErrUnsupported] on stores without [StoreInfo.Detach], [ErrInvalid] if a reentrant lease shares the
// lock or it was acquired with [HoldAtLeast] or [HoldAtMost], and [ErrUnavailable] if the store does not respond. The
// lease remains active after these errors. If the lease has ended, Detach returns [ErrLost] or [ErrReleased].
func (l *Lease) Detach(ctx context.Context) (string, error) {
	s, err := l.detach(ctx)
	if err != nil {
		return "", l.client.wrap("detach", l.Name(), err)
	}
	l.emit(EventReleased, nil)
	return s, nil
}

func (l *Lease) detach(ctx context.Context) (string, error) {
	c, h := l.client, l.hold
	if !l.holdTime.isZero() {
		return "", fmt.Errorf("%w operation: a handle cannot carry HoldAtLeast or HoldAtMost; use TTL and ReleaseAfter",
			ErrInvalid)
	}
	l.checkDeadline()
	c.mu.Lock()
	if err := l.checkDetachable(); err != nil {
		c.mu.Unlock()
		return "", err
	}
	// These stay set if the renewal fails, because the store may have applied it anyway.
	h.detaching, h.noHandOff = true, true
	c.mu.Unlock()

	err := l.renew(ctx)

	c.mu.Lock()
	defer c.mu.Unlock()
	if err := cmp.Or(err, l.checkDetachable()); err != nil {
		return "", err
	}
	l.end(stateReleased)
	l.cancel(ErrReleased)
	h.untrack()
	h.leaveQueue()
	grant := *h.Hold
	grant.Name = l.Name()
	return handle.Format(&grant, h.handOffs), nil
}

// checkDetachable returns an error unless the lock can outlive this lease. The caller must hold client.mu.
func (l *Lease) checkDetachable() error {
	switch err := l.stateErr(); {
	case err != nil:
		return err
	case !l.client.info.Detach:
		return errDetachUnsupported
	case len(l.hold.leases) > 1:
		return fmt.Errorf("%w operation: reentrant leases share this lock; release them first", ErrInvalid)
	}
	return nil
}

// Adopt takes over the lock identified by a handle from [Lease.Detach]. The client must use the same store and prefix
// as the one that detached it. Adopt renews the lock immediately, and the returned lease has the same token, label
// and TTL as the original.
//
// The only option allowed is [TTL], which changes the TTL. A shorter TTL never brings forward an expiry that the
// store has already confirmed.
//
// Adopt returns [ErrLost] if the lock has expired or been released, [ErrInvalid] for a malformed handle or a bad
// option, and [ErrUnsupported] on stores without [StoreInfo.Detach]. It returns [ErrUnavailable] if the store does
// not respond within 3 seconds, in which case the handle can be used again.
func (c *Client) Adopt(ctx context.Context, lockHandle string, opts ...AcquireOption) (*Lease, error) {
	grant, handOffs, err := handle.Parse(lockHandle)
	if err != nil {
		return nil, c.wrap("adopt", "", err)
	}
	name := grant.Name
	o := acquireOptions{ttl: grant.TTL}
	for _, opt := range opts {
		opt(&o)
	}
	if o != (acquireOptions{ttl: o.ttl}) {
		return nil, c.wrap("adopt", name, fmt.Errorf("%w option: Adopt accepts only TTL", ErrInvalid))
	}
	grant.Name, grant.TTL = c.opts.Prefix+name, o.ttl
	l, err := c.adopt(ctx, grant, handOffs)
	if err != nil {
		return nil, c.wrap("adopt", name, err)
	}
	l.emit(EventWaiting, nil)
	l.emit(EventAcquired, nil)
	return l, nil
}

func (c *Client) adopt(ctx context.Context, grant *driver.Hold, handOffs uint8) (*Lease, error) {
	if !c.info.Detach {
		return nil, errDetachUnsupported
	}
	if err := errors.Join(grant.Validate(), c.info.CheckTTL(grant.TTL)); err != nil {
		return nil, err
	}
	callCtx, end, err := c.beginCall(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	callCtx, cancel := context.WithTimeout(callCtx, driver.RequestTimeout)
	defer cancel()
	grant.ValidFrom = driver.Now()
	if err := c.store.Renew(callCtx, []*driver.Hold{grant})[0]; err != nil {
		return nil, err
	}
	h, err := c.track(grant, nil)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	h.handOffs = handOffs
	c.mu.Unlock()
	return newLease(context.WithoutCancel(ctx), h, nil, holdTime{})
}
