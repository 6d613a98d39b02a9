package adapter

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
)

// An entry is one caller's wait for a lock and the hold that results from it.
//
// It begins by trying the lock, is queued if that is held, and is then granted. A grant is confirmed once a caller has
// been told of it, and retired by a delayed release. An entry can end at any of these stages.
type entry struct {
	store   *Store
	request driver.Request

	// backendOwner replaces the caller's owner in the backend. It is never reused, so releasing this entry cannot
	// affect a retry of the same request, whether here or on another daemon.
	backendOwner string

	ctx     context.Context // canceled when the entry ends
	cancel  context.CancelFunc
	queued  chan struct{} // closed when the backend has reported the lock as held and the wait begins
	decided chan struct{} // closed when the backend has granted the lock or the attempt has failed

	// The remaining fields are guarded by store.mu.
	hold      *driver.Hold // the backend's grant
	err       error        // why there is no grant
	callers   int          // calls to Acquire in progress
	trying    bool         // the first attempt is in flight
	confirmed bool         // a caller may be relying on the hold
	ttl       time.Duration
	expiry    driver.Instant
	timer     *time.Timer
	afterWait func()
}

func newEntry(s *Store, r *driver.Request) *entry {
	e := &entry{
		store: s, request: *r, backendOwner: s.newBackendOwner(r.Owner),
		queued: make(chan struct{}), decided: make(chan struct{}),
		err: driver.ErrUnavailable, trying: true, ttl: r.TTL, expiry: driver.Now().Add(r.TTL),
	}
	e.ctx, e.cancel = context.WithCancel(context.Background())
	e.timer = time.AfterFunc(r.TTL, e.checkExpiry)
	return e
}

// acquire obtains the lock from the backend. It tries without waiting first, so that a caller whose wait ends can be
// told whether the lock is held or the store is unavailable.
func (e *entry) acquire() {
	defer close(e.decided)
	s := e.store
	r := e.request
	r.Owner = e.backendOwner
	r.TTL = s.backendTTL(r.TTL)
	r.Wait = false
	r.Detached = false
	h, err := s.backend.Acquire(e.ctx, &r)
	e.endFirstAttempt(err)
	if e.request.Wait && h == nil && errors.Is(err, driver.ErrHeld) {
		close(e.queued)
		r.Wait = true
		h, err = s.backend.Acquire(e.ctx, &r)
	}

	s.mu.Lock()
	if err == nil && e.live() {
		e.hold = h
		s.mu.Unlock()
		return
	}
	e.err = cmp.Or(err, e.err)
	e.end()
	s.mu.Unlock()
	s.releaser.Abandon(&r, h, err)
}

func (e *entry) endFirstAttempt(err error) {
	e.store.mu.Lock()
	defer e.store.mu.Unlock()
	e.err = cmp.Or(err, e.err)
	e.stopTrying()
}

// await returns the hold for r, which created the entry or is a retry. It returns ErrLost if the entry was granted but
// has since ended.
func (e *entry) await(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	var queued <-chan struct{} // blocks forever if r waits
	if !r.Wait {
		queued = e.queued
	}
	select {
	case <-queued:
	case <-e.decided:
	case <-ctx.Done():
	}
	grant, confirmed, err := e.collect(r)
	if err != nil {
		return nil, err
	}
	h := &driver.Hold{Request: *r, Token: grant.Token, ValidFrom: grant.ValidFrom, Class: grant.Class}
	if confirmed {
		return h, nil
	}
	// A renewal has no timeout of its own, and a wait can last an hour.
	ctx, cancel := netcall.WithRequestTimeout(ctx)
	defer cancel()
	h.ValidFrom = driver.Now()
	if err := e.renew(ctx, r.TTL); err != nil {
		return nil, err
	}
	return h, nil
}

// collect returns the backend's grant, or the reason why there is none. It reports whether the grant by itself confirms
// the hold for r. If not, the caller must renew it.
func (e *entry) collect(r *driver.Request) (grant *driver.Hold, confirmed bool, err error) {
	e.store.mu.Lock()
	defer e.store.mu.Unlock()
	if e.hold == nil {
		// A single attempt that finds the lock held must leave nothing behind. One that is still in flight stays,
		// because a retry would otherwise be blocked by its grant.
		if !r.Wait && errors.Is(e.err, driver.ErrHeld) {
			e.discard()
		}
		return nil, false, e.err
	}
	// The backend may have lost the hold since granting it, so the grant serves only the first caller, and only while
	// it is recent.
	recent := driver.Now().Sub(e.hold.ValidFrom) < r.TTL/10
	sufficient := recent && r.TTL <= e.hold.TTL
	if !sufficient || e.confirmed || !e.owned() {
		return e.hold, false, nil
	}
	e.confirm(r.TTL)
	return e.hold, true, nil
}

// leave undoes Store.join. An entry that has not been confirmed then remains for ttl, so that a retry can find it.
func (e *entry) leave(ttl time.Duration) {
	e.store.mu.Lock()
	defer e.store.mu.Unlock()
	e.callers--
	orphanedAttempt := e.trying && e.callers == 0
	switch {
	case !e.live():
	case orphanedAttempt && e.store.trying > maxOrphanedAttempts:
		e.discard()
	case e.confirmed:
		e.setExpiry(e.expiry) // the timer may have fired while the caller kept the entry alive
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
	s := e.store
	grant := e.grant()
	if grant == nil || !e.live() {
		return driver.ErrLost
	}
	h := *grant
	h.TTL = s.backendTTL(ttl)
	err := s.backend.Renew(ctx, []*driver.Hold{&h})[0]

	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case errors.Is(err, driver.ErrLost):
		e.discard()
	case !e.owned():
		return driver.ErrLost
	case err == nil:
		e.confirm(ttl)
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

// release ends the entry and frees the lock. It returns ErrLost unless allowed, which it calls with store.mu held,
// returns true.
func (e *entry) release(ctx context.Context, allowed func() bool) error {
	s := e.store
	s.mu.Lock()
	if !allowed() {
		s.mu.Unlock()
		return driver.ErrLost
	}
	grant := e.hold
	e.end()
	s.mu.Unlock()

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
	} else if e.callers == 0 && e.live() {
		e.setExpiry(e.expiry)
	}
}

// live reports whether the entry has not ended.
func (e *entry) live() bool { return e.ctx.Err() == nil }

// The remaining methods require store.mu.

// owned reports whether the entry has neither ended nor been retired.
func (e *entry) owned() bool { return e.store.byCaller[e.request.ID()] == e }

func (e *entry) expired() bool { return e.callers == 0 && driver.Now() >= e.expiry }

func (e *entry) setExpiry(expiry driver.Instant) {
	e.expiry = expiry
	e.timer.Reset(expiry.Sub(driver.Now()))
}

func (e *entry) stopTrying() {
	if e.trying {
		e.trying = false
		e.store.trying--
	}
}

// confirm promises the hold to its owner for ttl from now. It never shortens an earlier promise.
func (e *entry) confirm(ttl time.Duration) {
	e.confirmed = true
	e.endWait()
	e.ttl = ttl
	e.setExpiry(max(e.expiry, driver.Now().Add(ttl)))
}

// end forgets the entry and cancels its wait, but does not release its hold. It may be called more than once.
func (e *entry) end() {
	if !e.live() {
		return
	}
	e.cancel()
	e.timer.Stop()
	e.stopTrying()
	if e.owned() {
		delete(e.store.byCaller, e.request.ID())
	}
	delete(e.store.entries, e.backendOwner)
	e.endWait()
}

// endWait calls the function passed to Store.AfterWait, at most once.
func (e *entry) endWait() {
	if e.afterWait != nil {
		e.afterWait()
		e.afterWait = nil
	}
}

// discard ends the entry and releases its hold in the background.
func (e *entry) discard() {
	if !e.live() {
		return
	}
	e.end()
	if e.hold != nil {
		e.store.releaser.Release(e.hold, 0)
	}
}
