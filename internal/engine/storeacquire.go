package engine

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/deadlock"
	"github.com/holdfast-go/holdfast/internal/runrecord"
)

// A StoreAcquire is the part of an acquire that talks to the store, which the client and the daemon share. It knows
// what each response means, and what a failure may have left behind. Its user only decides when to try again: the user
// calls Begin, then Attempt as often as it likes, and then End.
//
// Every attempt sends the same owner ID. The store then recognizes the request, and keeps its place in the queue, or
// returns a grant whose first response was lost.
type StoreAcquire struct {
	Client   *Client
	Request  driver.Request // with the TTL of the lease
	HasTTL   bool           // otherwise Request.TTL follows the client's default
	Deadlock *deadlock.Wait // nil unless the wait can be part of a deadlock

	// OrphanTTL, if not 0, is the longest time for which the queue entry of a wait should outlive its caller.
	OrphanTTL time.Duration

	// Unrenewed says that nothing will renew the lease in the background; see [driver.Info.CheckUnrenewed].
	Unrenewed bool

	// KeepOwner leaves all cleanup to the caller, which has chosen the owner ID and may be using it elsewhere.
	KeepOwner bool

	// OnResponse, if not nil, gets each result of Store.Acquire that says something new about the store.
	OnResponse func(err error, cutShort bool)

	Reason  error // why the lock has not been granted so far
	MayHold bool  // a failed attempt may have left a grant in the store

	receipt *callinfo.Receipt
	cleanUp func() // removes what failed attempts may have left in the store; nil if there is nothing
}

// Begin returns the context from which those of the attempts must derive.
func (a *StoreAcquire) Begin(ctx context.Context) context.Context {
	ctx, a.receipt = callinfo.WithReceipt(ctx)
	a.cleanUp = nil
	return ctx
}

// Entry returns the request that the store gets. Its TTL is short, and at most orphanTTL if that is not 0; see
// [Claim].
func (a *StoreAcquire) Entry(orphanTTL time.Duration) driver.Request {
	r := a.Request
	r.TTL = initialTTL(a.Client.store, r.TTL, a.Client.TTL())
	if orphanTTL > 0 {
		r.TTL = min(r.TTL, max(orphanTTL, a.Client.store.Info().MinTTL))
	}
	return r
}

// CheckUnrenewed returns a [driver.ErrUnsafe] if nothing renews the lease, and the store cannot protect its TTL.
func (a *StoreAcquire) CheckUnrenewed() error {
	if !a.Unrenewed {
		return nil
	}
	info := a.Client.store.Info()
	return info.CheckUnrenewed(a.Request.TTL)
}

// A ClaimFunc makes a grant ready for use, as [Claim] does. It returns the hold even on failure.
type ClaimFunc func(grant *driver.Hold) (*driver.Hold, error)

// Attempt asks the store for the lock, and passes a grant to use. The context limits only the former, so that the end
// of a wait does not waste a grant.
func (a *StoreAcquire) Attempt(ctx context.Context, wait bool, use ClaimFunc) (*driver.Hold, error) {
	r := a.Entry(0)
	if wait {
		r = a.Entry(a.OrphanTTL)
		r.Wait = true
	}
	grant, err := a.callStore(ctx, &r)
	ttlChanged := a.updateDefaultTTL()
	if err == nil {
		err = a.CheckUnrenewed() // again, because the call may have opened the store
	}
	if err == nil {
		grant, err = use(grant)
	}
	switch {
	case err == nil:
		return grant, nil
	case grant == nil && ttlChanged && errors.Is(err, driver.ErrInvalid):
		return a.Attempt(ctx, wait, use)
	}

	a.Reason = err
	a.MayHold = a.MayHold || grant != nil
	// A try-lock that is refused leaves nothing behind, but an earlier attempt still may have.
	if wait || grant != nil || !errors.Is(err, driver.ErrHeld) {
		a.cleanUp = func() { a.Client.releaser.Abandon(&r, grant, err) }
	}
	if grant != nil {
		a.abandon()     // a retry cannot use this hold
		a.OrphanTTL = 0 // the store may be too slow to extend a short grant in time
	}
	return nil, err
}

// callStore calls Store.Acquire. If the end of the wait cuts that short, callStore may return the previous reason for
// waiting instead; see [chooseReason].
func (a *StoreAcquire) callStore(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	grant, err := a.Client.store.Acquire(ctx, r)
	a.Deadlock.Record(ctx, err)
	a.MayHold = a.MayHold || runrecord.Uncertain(err) // whichever reason is reported
	cutShort := errors.Is(err, driver.ErrUnavailable) && isCutShort(ctx)
	kept, err := chooseReason(a.Reason, err, cutShort)
	if kept {
		return grant, err
	}
	a.Client.health.Record(ctx, err)
	a.Reason = err
	if a.OnResponse != nil {
		a.OnResponse(err, cutShort)
	}
	return grant, err
}

// updateDefaultTTL brings a default TTL up to date, and reports whether it has changed. A store that is opened lazily
// reveals its default, its range of TTLs and its grace period only after a call.
func (a *StoreAcquire) updateDefaultTTL() (changed bool) {
	if a.HasTTL {
		return false
	}
	previous := a.Request.TTL
	a.Request.TTL = a.Client.TTL()
	return a.Request.TTL != previous
}

// End cleans up after an acquire that has failed with err, and reports whether all of its requests were shed, so that
// none has reached the store. It does nothing if err is nil.
func (a *StoreAcquire) End(err error) (shed bool) {
	shed = errors.Is(a.receipt.Mark(err), callinfo.ErrShed)
	if shed {
		a.MayHold = false
	} else if err != nil {
		a.abandon()
	}
	return shed
}

// abandon releases, in the background, whatever the attempts have left in the store. Later ones use a new owner ID,
// because that release could otherwise arrive late and remove the lock that they have obtained.
func (a *StoreAcquire) abandon() {
	if a.KeepOwner || a.cleanUp == nil {
		return
	}
	a.cleanUp()
	a.cleanUp = nil
	a.Request.Owner = driver.NewOwner()
}
