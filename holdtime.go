package holdfast

import (
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// HoldAtLeast keeps the lock taken until d after it was acquired, even if it is released sooner. It keeps a short
// scheduled job from running again on a host whose clock is slightly behind. Choose a d that is longer than the skew
// between the hosts and less than half of the job's period. The default, 0, sets no minimum. The option corresponds
// to lockAtLeastFor in ShedLock.
//
// Releasing the lease does not wait for the minimum. Stores with [StoreInfo.Detach] keep the lock even if the process
// then exits, as with [Lease.ReleaseAfter], and reject a d above their maximum TTL with [ErrInvalid]. On other stores,
// the minimum ends when the client is closed. If the holder crashes before it releases the lease, only the TTL applies.
func HoldAtLeast(d time.Duration) AcquireOption {
	return func(o *acquireOptions) { o.holdTime.atLeast = d }
}

// HoldAtMost keeps a hung job from holding the lock forever. The lease's context is canceled with the cause
// [ErrHeldTooLong] when d has elapsed since the lock was acquired. The holder then has about one TTL to release the
// lease. After that, the lease is lost and the lock is freed, even if the job is still running. In both cases,
// [Client.Do] and [Lease.Release] return ErrHeldTooLong.
//
// The default, 0, sets no maximum. A maximum that is less than [HoldAtLeast] fails with [ErrInvalid].
func HoldAtMost(d time.Duration) AcquireOption {
	return func(o *acquireOptions) { o.holdTime.atMost = d }
}

// maxHoldTime keeps the instants derived from a holdTime from overflowing.
const maxHoldTime = 100_000 * time.Hour

var errEvicted = fmt.Errorf("%w: %w", ErrLost, ErrHeldTooLong)

// A holdTime contains the arguments to HoldAtLeast and HoldAtMost.
type holdTime struct{ atLeast, atMost time.Duration }

func (t holdTime) isZero() bool { return t == holdTime{} }

func (t holdTime) validate(info *driver.Info) error {
	longestMinimum := maxHoldTime
	if info.Detach {
		_, longestMinimum = info.TTLRange()
	}
	switch {
	case t.atLeast < 0 || t.atLeast > longestMinimum:
		return fmt.Errorf("%w minimum hold time %v: must be between 0 and %v", ErrInvalid, t.atLeast, longestMinimum)
	case t.atMost < 0 || t.atMost > maxHoldTime:
		return fmt.Errorf("%w maximum hold time %v: must be between 0 and %v", ErrInvalid, t.atMost, maxHoldTime)
	case t.atMost != 0 && t.atMost < t.atLeast:
		return fmt.Errorf("%w maximum hold time %v: must be at least the minimum, %v", ErrInvalid, t.atMost, t.atLeast)
	}
	return nil
}

// A holdTimer enforces a holdTime on one hold. Its fields are guarded by client.mu, which callers of its methods must
// hold.
type holdTimer struct {
	holdTime
	hold  *hold
	start driver.Instant
	timer *time.Timer // calls enforce; nil until it is first needed
}

// remainingMinimum returns how much longer the lock must stay taken. t may be nil.
func (t *holdTimer) remainingMinimum() time.Duration {
	if t == nil {
		return 0
	}
	return max(t.atLeast-driver.Now().Sub(t.start), 0)
}

// cutoff returns the instant at which the maximum elapses and renewals stop, or driver.Never. t may be nil.
func (t *holdTimer) cutoff() driver.Instant {
	if t == nil || t.atMost == 0 {
		return driver.Never
	}
	return t.start.Add(t.atMost)
}

// enforce takes the action that is due, if any, and schedules the next one. The renewal loop also calls it, because
// timers do not advance while the machine is suspended.
func (t *holdTimer) enforce() {
	h, now := t.hold, driver.Now()
	if _, tracked := h.client.holds[h.TTL][h]; !tracked {
		return
	}
	var freeAt driver.Instant
	switch cutoff := t.cutoff(); {
	case len(h.leases) == 0 && !h.ended: // released, but the store cannot keep the minimum by itself
		freeAt = t.start.Add(t.atLeast)
	case cutoff == driver.Never:
		return
	case now < cutoff:
		t.schedule(cutoff.Sub(now))
		return
	default:
		for _, l := range h.leases {
			l.cancel(ErrHeldTooLong)
		}
		freeAt = cutoff.Add(h.TTL)
	}
	if now < freeAt {
		t.schedule(freeAt.Sub(now))
		return
	}
	h.loseLocked(errEvicted)
	h.untrack()
	h.cleanUp()
}

func (t *holdTimer) schedule(d time.Duration) {
	t.stop()
	t.timer = time.AfterFunc(d, func() {
		t.hold.client.mu.Lock()
		defer t.hold.client.mu.Unlock()
		t.enforce()
	})
}

// stop cancels the scheduled call to enforce. t may be nil.
func (t *holdTimer) stop() {
	if t != nil && t.timer != nil {
		t.timer.Stop()
	}
}
