package kubelock

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/expiry"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// maxContenders limits the entries in a Lease. Every write transfers the whole Lease to every waiting client, so a
// longer queue would overload the API server before it reached the 256 KiB limit on annotations.
const maxContenders = 250

// Acquire implements [driver.Store].
func (s *store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if err := s.info.Check(r); err != nil {
		return nil, err
	}
	a := &acquisition{Request: *r}
	a.group = s.enterGroup(a)
	defer s.leaveGroup(a)
	h, err := a.run(ctx)
	if err == nil {
		s.sweeper.Leased(r.TTL)
	}
	if r.Wait && a.held != nil && ctx.Err() != nil && errors.Is(err, driver.ErrUnavailable) {
		err = a.held
	}
	return h, err
}

// acquisition is one call to Acquire.
type acquisition struct {
	driver.Request
	group     *group
	confirmed atomic.Pointer[confirmation] // nil until the call has written its entry
	held      error                        // the latest ErrHeld
	queuedIn  *record                      // the latest snapshot in which the call has seen itself waiting, or nil
	outdated  version                      // a watch snapshot that must not trigger another attempt
}

// confirmation states that an entry lasts for a TTL from sent.
type confirmation struct {
	joined int64 // distinguishes the entry from others of the same owner
	token  int64 // once known, distinguishes it from a copy that a duplicated write adds after its removal
	sent   driver.Instant
}

// confirmationOf returns the confirmation for a write of e that was sent at the given instant.
func confirmationOf(e *entry, sent driver.Instant) *confirmation {
	return &confirmation{joined: e.joined, token: e.token, sent: sent}
}

// run blocks until the lock is granted, or returns why it was not.
func (a *acquisition) run(ctx context.Context) (*driver.Hold, error) {
	reread := true
	for {
		h, err := a.attempt(ctx, reread)
		if !a.Wait || !errors.Is(err, driver.ErrHeld) {
			return h, err
		}
		a.held = err
		if errors.Is(err, errFull) {
			retry.SleepJitter(ctx, a.TTL/3)
			reread = true
		} else {
			h, reread = a.wait(ctx)
		}
		if h != nil {
			return h, nil
		}
		if ctx.Err() != nil {
			return nil, err
		}
	}
}

// attempt makes all the progress that is possible without waiting. It returns ErrHeld if that is not enough.
func (a *acquisition) attempt(ctx context.Context, reread bool) (*driver.Hold, error) {
	if err := a.group.lock(ctx); err != nil {
		return nil, err
	}
	defer a.group.unlock()
	v := &a.group.cachedLock
	if reread {
		v.record = nil
	}
	var h *driver.Hold
	try := func() error {
		err := a.enqueue(ctx, v)
		if err != nil {
			return err
		}
		h, err = a.advance(ctx, v)
		return err
	}
	err := v.api.admit(ctx, func() error { return v.retry(ctx, try) })
	if errors.Is(err, errFull) {
		return nil, errFull
	}
	if v.record != nil && v.record.version == a.outdated {
		a.outdated = version{} // the watch is current, and the expiry was merely estimated too early
	}
	return h, err
}

// enqueue ensures that the owner has a recently confirmed entry.
func (a *acquisition) enqueue(ctx context.Context, v *cachedLock) error {
	now := v.api.clock.Now()
	live, expired := v.record.queue.partition(v.observer, now)
	if e := live.find(a.Owner, 0); e != nil {
		if e.limit != a.Limit {
			return driver.ErrLimitChanged
		}
		if c := a.confirmation(e); c != nil && now.Instant.Sub(c.sent) < a.TTL/3 {
			return nil
		}
		return a.group.refresh(ctx, a, now)
	}
	if !live.wouldAdmit(a.Limit) {
		a.held = driver.HeldError(live[0].label)
		if !a.Wait {
			return a.held
		}
	}
	if len(live) >= maxContenders {
		return errFull
	}
	e := &entry{
		joined: now.Server().UnixMicro(), limit: a.Limit, owner: a.Owner, label: a.Label,
		expiry: expiry.New(now, a.TTL),
	}
	c := newChange(v.record)
	c.expire(expired...)
	if !v.record.exists() {
		for _, standIn := range a.standIns(now) {
			c.add(standIn)
		}
	}
	c.add(e)
	if err := v.write(ctx, c); err != nil {
		return err
	}
	a.confirmed.Store(confirmationOf(e, now.Instant))
	a.queuedIn = nil
	return nil
}

// standIns returns the entries that take the place of the holders if the Lease was deleted from outside, for example by
// kubectl. Those holders go on trusting their locks until their next renewals. Each stand-in is a delayed release that
// outlasts its holder's lease, so it holds up every other contender too.
//
// Holdfast itself never deletes a Lease in which a waiter's entry is still valid.
func (a *acquisition) standIns(now *expiry.Reading) queue {
	if a.queuedIn == nil || now.Instant.Sub(a.confirmed.Load().sent) >= a.TTL {
		return nil
	}
	last := cmp.Or(a.group.watch.finalState(a.queuedIn.UID), a.queuedIn)
	if last.queue.find(a.Owner, 0) == nil {
		return nil
	}
	var standIns queue
	holders := last.queue.admitted()
	for i, holder := range holders {
		remaining := a.group.cachedLock.observer.Remaining(holder.expiry, now)
		if !driver.IsRetired(holder.owner) { // it may have been renewed since the snapshot
			remaining = max(remaining, holder.expiry.TTL())
		}
		if holder.owner == a.Owner || remaining <= 0 {
			continue
		}
		standIns = append(standIns, &entry{
			joined: now.Server().UnixMicro() - int64(len(holders)-i), // in their order, and ahead of the caller
			limit:  holder.limit, owner: driver.NewRetiredOwner(), label: holder.label, expiry: expiry.New(now, remaining),
		})
	}
	return standIns
}

// advance obtains a token for the owner's entry and removes any expired entries that block it.
func (a *acquisition) advance(ctx context.Context, v *cachedLock) (*driver.Hold, error) {
	for {
		r := v.record
		if h := a.grant(r); h != nil {
			return h, nil
		}
		live, expired := r.queue.partition(v.observer, v.api.clock.Now())
		c := newChange(r)
		e := live.find(a.Owner, 0)
		switch {
		case a.confirmation(e) == nil: // removed or expired in the meantime
			return nil, errConflict
		case e.token == 0 && r.tokens.empty():
			tokens, err := v.api.reserveTokens(ctx, r.tokens.last)
			if err != nil {
				return nil, err
			}
			c.assignTokens(tokens)
		case e.token == 0:
			c.assignTokens(r.tokens)
		case live.holds(e):
			c.expire(expired...)
		case a.Wait:
			a.confirmed.Store(confirmationOf(e, a.confirmed.Load().sent)) // adds the token
			a.queuedIn = r
			return nil, driver.HeldError(live[0].label)
		default: // another client won the race for a free lock
			c.withdraw(e)
			if err := v.write(ctx, c); err != nil {
				return nil, err
			}
			return nil, driver.HeldError(live[0].label)
		}
		if err := v.write(ctx, c); err != nil {
			return nil, err
		}
	}
}

// confirmation returns the latest confirmation if it is for e, and otherwise nil.
func (a *acquisition) confirmation(e *entry) *confirmation {
	c := a.confirmed.Load()
	if c == nil || e == nil || c.joined != e.joined {
		return nil
	}
	if c.token != 0 && c.token != e.token {
		return nil
	}
	return c
}

// grant returns the hold if the owner holds the lock in r. Expired entries count until their removal is written.
func (a *acquisition) grant(r *record) *driver.Hold {
	e := r.queue.find(a.Owner, 0)
	c := a.confirmation(e)
	if c == nil || !r.queue.holds(e) {
		return nil
	}
	return &driver.Hold{Request: a.Request, Token: uint64(e.token), ValidFrom: c.sent, State: newHoldState(r)}
}

// wait blocks until the watch reports a grant, the entry is due for a refresh, the Lease is deleted, the entries that
// block the caller appear to have expired, or ctx is done. It reports whether the next attempt must read the Lease
// again. A stalled watch reports an expiry only once.
func (a *acquisition) wait(ctx context.Context) (h *driver.Hold, reread bool) {
	refresh := time.After(a.confirmed.Load().sent.Add(a.TTL / 3).Sub(driver.Now()))
	for {
		r, changed := a.group.watch.latest()
		if h := a.grant(r); h != nil {
			return h, false
		}
		if a.group.watch.finalState(a.queuedIn.UID) != nil {
			return nil, true
		}
		var nextExpiry <-chan time.Time
		e := r.queue.find(a.Owner, 0)
		if a.confirmation(e) != nil && r.version != a.outdated {
			a.queuedIn = r
			now := a.group.cachedLock.api.clock.Now()
			o := a.group.cachedLock.observer
			ahead, gone := r.queue[:slices.Index(r.queue, e)].partition(o, now)
			if len(gone) > 0 && ahead.wouldAdmit(e.limit) {
				a.outdated = r.version
				return nil, true
			}
			delay := a.TTL
			for _, other := range ahead {
				delay = min(delay, o.Remaining(other.expiry, now))
			}
			nextExpiry = time.After(delay)
		}
		select {
		case <-changed:
		case <-nextExpiry:
		case <-refresh:
			return nil, false
		case <-ctx.Done():
			return nil, false
		}
	}
}
