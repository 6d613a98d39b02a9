package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// An entry is one caller's wait for a lock and the hold that results from it.
type entry struct {
	store   *Store
	request driver.Request

	// backendOwner replaces the caller's owner in the backend. It is never reused, so releasing this entry cannot
	// affect a retry of the same request, whether here or on another daemon.
	backendOwner string

	ctx      context.Context // canceled when the entry ends
	cancel   context.CancelFunc
	queued   chan struct{} // closed when the backend has reported the lock as held and the wait begins
	decided  chan struct{} // closed when the backend has granted the lock or the attempt has failed
	renewing chan struct{} // a semaphore that serializes renewals

	// The remaining fields are guarded by store.mu.
	hold      *driver.Hold // the backend's grant
	err       error        // why there is no grant
	callers   int          // calls to Acquire in progress
	confirmed bool         // a caller may be relying on the hold
	ttl       time.Duration
	expiry    driver.Instant
	timer     *time.Timer
	afterEnd  func()
}

func newEntry(s *Store, r *driver.Request) *entry {
	e := &entry{
		store: s, request: *r, backendOwner: s.newBackendOwner(r.Owner),
		queued: make(chan struct{}), decided: make(chan struct{}), renewing: make(chan struct{}, 1),
		err: driver.ErrUnavailable, ttl: r.TTL, expiry: driver.Now().Add(r.TTL),
	}
	e.ctx, e.cancel = context.WithCancel(context.Background())
	e.timer = time.AfterFunc(r.TTL, e.checkExpiry)
	return e
}

// acquire obtains the lock from the backend. It tries without waiting first, so that a caller whose wait ends can be
// told whether the lock is held or the store is unavailable.
func (e *entry) acquire() {
	defer close(e.decided)
	s, r := e.store, e.request
	r.Owner, r.TTL, r.Wait, r.Detached = e.backendOwner, s.backendTTL(r.TTL), false, false
	h, err := s.backend.Acquire(e.ctx, &r)
	if e.request.Wait && h == nil && errors.Is(err, driver.ErrHeld) {
		s.mu.Lock()
		e.err = err
		s.mu.Unlock()
		close(e.queued)
		r.Wait = true
		h, err = s.backend.Acquire(e.ctx, &r)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && e.ctx.Err() == nil {
		e.hold = h
		return
	}
	e.err = cmp.Or(err, e.err)
	e.end()
	if h != nil || r.Wait || !errors.Is(err, driver.ErrHeld) {
		s.releaser.Release(cmp.Or(h, &driver.Hold{Request: r}), 0)
	}
}

// await returns the hold for r, which created the entry or is a retry. It returns ErrLost if the entry was granted but
// has since ended.
func (e *entry) await(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	queued := e.queued
	if r.Wait {
		queued = nil
	}
	select {
	case <-queued:
	case <-e.decided:
	case <-ctx.Done():
	}
	e.store.mu.Lock()
	grant, err := e.hold, e.err
	if grant == nil {
		// An attempt that is still in flight stays, because a retry would otherwise be blocked by its grant.
		if !r.Wait && errors.Is(err, driver.ErrHeld) {
			e.discard()
		}
		e.store.mu.Unlock()
		return nil, err
	}
	// The backend's grant confirms the hold only for the first caller, and only while it is recent.
	now := driver.Now()
	fresh := !e.confirmed && r.TTL <= grant.TTL && now.Sub(grant.ValidFrom) < r.TTL/10 && e.extend(r.TTL)
	e.store.mu.Unlock()

	h := &driver.Hold{Request: *r, Token: grant.Token, ValidFrom: grant.ValidFrom, Class: grant.Class}
	if !fresh {
		h.ValidFrom = now
		if err := e.renew(ctx, r.TTL); err != nil {
			return nil, err
		}
	}
	return h, nil
}

// leave undoes Store.join. An entry that has not been confirmed then remains for ttl.
func (e *entry) leave(ttl time.Duration) {
	e.store.mu.Lock()
	defer e.store.mu.Unlock()
	e.callers--
	switch {
	case e.ctx.Err() != nil:
	case e.confirmed:
		e.setExpiry(e.expiry)
	default:
		e.setExpiry(driver.Now().Add(ttl))
	}
}

// grant returns the backend's hold, or nil if the entry is still waiting.
func (e *entry) grant() *driver.Hold {
	e.store.mu.Lock()
	defer e.store.mu.Unlock()
	return e.hold
}

// renew confirms the hold with the backend and extends it by ttl.
func (e *entry) renew(ctx context.Context, ttl time.Duration) error {
	s, grant := e.store, e.grant()
	if grant == nil || e.ctx.Err() != nil {
		return driver.ErrLost
	}
	select {
	case e.renewing <- struct{}{}:
	case <-ctx.Done():
		return fmt.Errorf("%w: an earlier renewal is still in flight", driver.ErrUnavailable)
	}
	result := make(chan error, 1)
	s.wg.Go(func() {
		defer func() { <-e.renewing }()
		h := *grant
		h.TTL = s.backendTTL(ttl)
		// The request does not use ctx, because canceling it could free a connection-bound lock.
		result <- s.backend.Renew(e.ctx, []*driver.Hold{&h})[0]
	})
	var err error
	select {
	case err = <-result:
	case <-ctx.Done():
		return fmt.Errorf("%w: the renewal timed out", driver.ErrUnavailable)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if errors.Is(err, driver.ErrLost) {
		e.discard()
	} else if err == nil && !e.extend(ttl) {
		return driver.ErrLost
	}
	return err
}

// retire takes the hold away from its owner and makes it expire after delay.
func (e *entry) retire(ctx context.Context, delay time.Duration) error {
	if err := e.renew(ctx, delay); err != nil {
		return err
	}
	e.store.mu.Lock()
	defer e.store.mu.Unlock()
	if !e.owned() {
		return driver.ErrLost
	}
	delete(e.store.byCaller, e.request.ID())
	e.setExpiry(driver.Now().Add(delay))
	return nil
}

// release ends the entry and frees the lock. Only a forced release applies to a retired entry.
func (e *entry) release(ctx context.Context, forced bool) error {
	s := e.store
	s.mu.Lock()
	grant, ended := e.hold, (forced || e.owned()) && e.end()
	s.mu.Unlock()
	if !ended {
		return driver.ErrLost
	}
	if grant == nil {
		return nil // acquire cleans up after the canceled wait
	}
	err := s.backend.Release(ctx, grant, 0)
	if errors.Is(err, driver.ErrUnavailable) {
		s.releaser.Release(grant, 0)
	}
	return err
}

// checkExpiry is called by the timer.
func (e *entry) checkExpiry() {
	e.store.mu.Lock()
	defer e.store.mu.Unlock()
	if e.expired() {
		e.discard()
	} else if e.callers == 0 && e.ctx.Err() == nil {
		e.setExpiry(e.expiry)
	}
}

// The remaining methods require store.mu.

// owned reports whether the entry has neither ended nor been retired.
func (e *entry) owned() bool { return e.store.byCaller[e.request.ID()] == e }

func (e *entry) expired() bool { return e.callers == 0 && driver.Now() >= e.expiry }

func (e *entry) setExpiry(expiry driver.Instant) {
	e.expiry = expiry
	e.timer.Reset(expiry.Sub(driver.Now()))
}

// extend promises the hold to its owner for ttl from now, and reports whether the owner still had it.
func (e *entry) extend(ttl time.Duration) bool {
	if !e.owned() {
		return false
	}
	e.confirmed, e.ttl = true, ttl
	e.setExpiry(max(e.expiry, driver.Now().Add(ttl)))
	return true
}

// end forgets the entry and cancels its wait, but does not release its hold. It returns false if the entry had
// already ended.
func (e *entry) end() bool {
	if e.ctx.Err() != nil {
		return false
	}
	e.cancel()
	e.timer.Stop()
	if e.owned() {
		delete(e.store.byCaller, e.request.ID())
	}
	delete(e.store.entries, e.backendOwner)
	if e.afterEnd != nil {
		e.afterEnd()
	}
	return true
}

// discard ends the entry and releases its hold in the background.
func (e *entry) discard() {
	if e.end() && e.hold != nil {
		e.store.releaser.Release(e.hold, 0)
	}
}
