package leases

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/claim"
	"github.com/holdfast-go/holdfast/internal/handle"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/service"
	"github.com/holdfast-go/holdfast/server/internal/session"
)

// MaxWait is the longest that one request may wait for a lock.
const MaxWait = time.Hour

const (
	maxRequestIDLen = 256
	retryDelay      = 100 * time.Millisecond
)

// Request describes an acquisition.
type Request struct {
	Name  string
	Label string        // defaults to the caller's name
	Limit int           // as in driver.Request
	TTL   time.Duration // defaults to the daemon's TTL
	Wait  time.Duration // 0 makes a single attempt

	// Setting either RequestID or Owner makes the acquisition idempotent. It also makes the caller responsible for
	// cleaning up after a failure, because a retry may be using the same owner on another daemon.
	RequestID, Owner string
}

func (r *Request) idempotent() bool { return r.RequestID != "" || r.Owner != "" }

// storeRequest authorizes and validates r, and applies the defaults.
func (m *Manager) storeRequest(caller *auth.Caller, r *Request) (*driver.Request, error) {
	if err := caller.Authorize(auth.Use, r.Name); err != nil {
		return nil, err
	}
	request := &driver.Request{
		Name: r.Name, Owner: r.Owner, Label: cmp.Or(r.Label, caller.Name), Limit: cmp.Or(r.Limit, 1),
		TTL: cmp.Or(r.TTL, m.svc.Locks.TTL()), Detached: true,
	}
	switch {
	case r.RequestID != "" && r.Owner != "":
		return nil, fmt.Errorf("%w request: pass either a request ID or an owner, not both", driver.ErrInvalid)
	case len(r.RequestID) > maxRequestIDLen:
		return nil, fmt.Errorf("%w request ID: must be at most %d bytes", driver.ErrInvalid, maxRequestIDLen)
	case r.RequestID != "":
		// With any other identity or mode, the same request ID names a different acquisition.
		sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %d %q", caller.Name, r.Name, request.Limit, r.RequestID))
		request.Owner = hex.EncodeToString(sum[:driver.OwnerLen/2])
	case r.Owner == "":
		request.Owner = driver.NewOwner()
	}
	info := m.svc.Info()
	return request, cmp.Or(errors.Join(request.Validate(), info.CheckTTL(request.TTL)), m.checkMode(request.Limit))
}

// Acquire obtains a lease, waiting up to r.Wait while the lock is held or the store is unavailable.
func (m *Manager) Acquire(ctx context.Context, caller *auth.Caller, r *Request) (*Lease, error) {
	request, err := m.storeRequest(caller, r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := m.svc.WaitContext(ctx, caller)
	defer cancel()
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	freeQuota, err := m.svc.Quota.Reserve(caller)
	if err != nil {
		return nil, err
	}

	start := driver.Now()
	e := holdfast.Event{Type: holdfast.EventWaiting, Context: ctx, Name: request.Name, Label: request.Label}
	m.svc.Emit(e)
	a := &acquisition{svc: m.svc, request: *request, idempotent: r.idempotent()}
	h, err := a.run(ctx, r.Wait)
	e.Duration = driver.Now().Sub(start)
	// On a session-bound store, the hold or queue entry occupies this daemon beyond the request.
	if adapter, ok := m.svc.Store.(*session.Store); !ok || !adapter.AfterEnd(&a.request, freeQuota) {
		freeQuota()
	}
	if err != nil {
		e.Type, e.Err = holdfast.EventFailed, cmp.Or(context.Cause(ctx), err)
		m.svc.Emit(e)
		return nil, e.Err
	}

	l := &Lease{hold: h, origin: handle.Origin{GrantedAt: time.Now()}}
	if m.svc.SessionBound() {
		l.origin.Daemon = m.svc.ID
	}
	e.Type, e.Token, e.Class = holdfast.EventAcquired, l.Token(), cmp.Or(h.Class, m.svc.Store.Info().Class)
	m.svc.Emit(e)
	return l, nil
}

// An acquisition is the state of one call to Acquire.
type acquisition struct {
	svc        *service.Service
	request    driver.Request
	idempotent bool
}

// run obtains a hold, waiting up to the given time, and cleans up after a failure.
func (a *acquisition) run(ctx context.Context, wait time.Duration) (h *driver.Hold, err error) {
	if wait > 0 {
		h, err = a.wait(ctx, wait)
	}
	// If the wait was too short for the store to respond, allow one attempt a full timeout. That attempt cannot come
	// first, because it would cost a retried request its queue position.
	tooShort := wait < driver.RequestTimeout && h == nil && ctx.Err() == nil && errors.Is(err, driver.ErrUnavailable)
	if wait == 0 || tooShort {
		callCtx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
		defer cancel()
		h, err = a.attempt(ctx, callCtx, false)
		a.svc.RecordHealth(ctx, err)
	}
	if err != nil && (wait > 0 || h != nil || !errors.Is(err, driver.ErrHeld)) {
		a.abandon(h)
	}
	return h, err
}

// wait joins the queue and retries temporary errors until the timeout elapses.
func (a *acquisition) wait(ctx context.Context, timeout time.Duration) (*driver.Hold, error) {
	waitCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		h, err := a.attempt(ctx, waitCtx, true)
		if waitCtx.Err() == nil {
			a.svc.RecordHealth(ctx, err)
		}
		temporary := errors.Is(err, driver.ErrHeld) || errors.Is(err, driver.ErrUnavailable)
		if !temporary || !driver.SleepJitter(waitCtx, retryDelay) {
			return h, err
		}
		if h != nil {
			a.abandon(h)
		}
	}
}

// attempt calls the store under callCtx and claims a grant under ctx. A hold returned with an error needs cleanup.
func (a *acquisition) attempt(ctx, callCtx context.Context, wait bool) (*driver.Hold, error) {
	r := a.request
	r.TTL, r.Wait = a.initialTTL(), wait
	h, err := a.svc.Store.Acquire(callCtx, &r)
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return h, err
	}
	h, err = claim.Grant(ctx, a.svc.Store, h, a.request.TTL)
	return h, cmp.Or(err, ctx.Err())
}

func (a *acquisition) initialTTL() time.Duration {
	return claim.InitialTTL(a.svc.Store, a.request.TTL, a.svc.Locks.TTL())
}

// abandon releases h, or the queue entry if h is nil, and switches to a new owner, which that release cannot affect.
// It does nothing if the caller chose the owner.
func (a *acquisition) abandon(h *driver.Hold) {
	if a.idempotent {
		return
	}
	if h == nil {
		h = &driver.Hold{Request: a.request}
		h.TTL = a.initialTTL()
	}
	a.svc.Releaser.Release(h, 0)
	a.request.Owner = driver.NewOwner()
}
