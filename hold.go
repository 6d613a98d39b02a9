package holdfast

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

var errNotRenewed = fmt.Errorf("%w: not renewed before its deadline", ErrLost)

// A hold is one grant from the store. Several leases can use it: at the same time through reentrancy, or one after
// another through local hand-off.
type hold struct {
	*driver.Hold // immutable

	client    *Client
	queue     *queue       // nil if the hold was acquired outside the local queue
	deadline  atomic.Int64 // the Instant until which the hold can be trusted
	lossCause error        // set at most once, before the leases enter stateLost

	// The remaining fields are guarded by client.mu.
	leases      []*Lease
	confirmedAt driver.Instant // when the last successful acquire or renewal was sent
	renewal     chan struct{}  // non-nil while a renewal is in flight; closed when it completes
	renewalErr  error          // the result of the latest renewal
	timer       *holdTimer     // nil without a minimum or maximum hold time
	handOffs    uint8
	noHandOff   bool           // another process may share the hold
	detaching   bool           // Detach has asked the store to detach the hold
	ended       bool           // released, detached or lost
	cleanupAt   driver.Instant // for a lost hold, when to release what remains of it
}

type holdSet map[*hold]struct{}

// extendDeadline records that the store confirmed the hold in response to a request sent at the given instant.
func (h *hold) extendDeadline(sent driver.Instant) {
	h.confirmedAt = sent
	deadline := h.Deadline(sent)
	if cutoff := h.timer.cutoff(); cutoff != driver.Never {
		expiring := driver.Hold{Request: h.Request}
		deadline = min(deadline, expiring.Deadline(cutoff))
	}
	h.deadline.Store(int64(deadline))
}

// heldTooLong reports whether the maximum hold time has elapsed. The caller must hold client.mu.
func (h *hold) heldTooLong() bool { return h.timer != nil && driver.Now() >= h.timer.cutoff() }

// renewalDue reports whether the renewal loop should renew the hold in the tick that starts at now. The last renewal
// is sent just before the maximum hold time elapses, which leaves the holder a full TTL to stop. The caller must hold
// client.mu.
func (h *hold) renewalDue(now driver.Instant, interval time.Duration) bool {
	cutoff := h.timer.cutoff()
	return h.renewal == nil && now < cutoff && (now.Sub(h.confirmedAt) >= h.TTL/3 || now.Add(2*interval) >= cutoff)
}

func (h *hold) validAt(t driver.Instant) bool { return int64(t) < h.deadline.Load() }

// storeHold returns the hold as it must be passed to the store. The caller must hold client.mu.
func (h *hold) storeHold() *driver.Hold {
	if !h.detaching {
		return h.Hold
	}
	detached := *h.Hold
	detached.Detached = true
	return &detached
}

// removeLease removes l and reports whether it was the last lease. The caller must hold client.mu.
func (h *hold) removeLease(l *Lease) (last bool) {
	h.leases = slices.DeleteFunc(h.leases, func(other *Lease) bool { return other == l })
	return len(h.leases) == 0
}

// leaveQueue lets the next local waiter call the store. The caller must hold client.mu.
func (h *hold) leaveQueue() {
	if q := h.queue; q != nil && q.hold == h {
		q.hold = nil
		q.advance()
	}
}

// untrack ends the hold locally, so that it is neither renewed nor cleaned up. The caller must hold client.mu.
func (h *hold) untrack() {
	h.ended = true
	h.timer.stop()
	delete(h.client.holds[h.TTL], h)
}

// release passes a hold that has no leases to the next local waiter, or releases it in the store, subject to
// its minimum hold time. The caller must hold client.mu, which release unlocks.
func (h *hold) release(delay time.Duration) error {
	c, q := h.client, h.queue
	queued := q != nil && q.hold == h
	if h.ended || queued && delay == 0 && q.handOff() {
		c.mu.Unlock()
		return nil
	}
	if delay = max(delay, h.timer.remainingMinimum()); delay > 0 && !c.info.Detach {
		h.timer.enforce() // the hold is renewed until the timer frees it
		c.mu.Unlock()
		return nil
	}
	h.untrack()
	if queued && !q.inStoreCall {
		// Keep the next waiter back until the release completes, so that it finds the lock free.
		q.inStoreCall = true
		defer q.endStoreCall()
	}
	h.leaveQueue()
	grant := h.storeHold()
	c.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), driver.RequestTimeout)
	defer cancel()
	expiry := driver.Now().Add(delay)
	err := c.store.Release(ctx, grant, delay)
	if errors.Is(err, ErrUnavailable) {
		c.releaser.Release(grant, expiry.Sub(driver.Now()))
	}
	return err
}

// lose ends the hold's leases with cause, which must match ErrLost. If the hold merely missed its deadline, the store
// may still have it, and cleanup waits for the full TTL so that no other holder starts while this one's work is
// winding down.
func (h *hold) lose(cause error) {
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	h.loseLocked(cause)
}

// loseLocked is like lose, but the caller must hold client.mu.
func (h *hold) loseLocked(cause error) {
	if h.ended {
		return
	}
	h.ended = true
	if errors.Is(cause, errNotRenewed) {
		h.cleanupAt = h.confirmedAt.Add(h.TTL)
		if h.renewalErr != nil {
			// Keep only the text: a loss is final, so it must not match the temporary ErrUnavailable.
			cause = fmt.Errorf("%w: %s", cause, h.renewalErr.Error())
		}
	}
	if h.heldTooLong() {
		cause, h.cleanupAt = errEvicted, h.timer.cutoff().Add(h.TTL)
	}
	h.lossCause = cause
	for _, l := range h.leases {
		l.end(stateLost)
		l.cancel(cause)
		go l.emit(EventLost, cause) // a slow hook must not delay renewals
	}
	h.leases = nil
	h.leaveQueue()
}

// cleanUp releases an unused hold in the background. An adopted hold is left to expire instead, because its handle
// may be in use elsewhere. The caller must hold client.mu.
func (h *hold) cleanUp() {
	if !h.Detached {
		h.client.releaser.Release(h.storeHold(), 0)
	}
}
