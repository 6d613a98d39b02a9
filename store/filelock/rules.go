package filelock

import (
	"cmp"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/handle"
)

// blockers returns the entries of which at least one must leave before a contender with the given limit can hold the
// lock. The argument ahead has the entries before that contender. If the result is empty, the contender holds the lock,
// as [driver.CountHolders] defines it.
func blockers(ahead []*entry, limit int) []*entry {
	smallest := uint(limit) // as unsigned, driver.SharedLimit is the largest
	for i, e := range slices.Backward(ahead) {
		if e.limit == driver.ExclusiveLimit {
			return ahead[i : i+1]
		}
		smallest = min(smallest, uint(e.limit))
		if uint(len(ahead)-i) >= smallest {
			return ahead[i:]
		}
	}
	return nil
}

// ahead returns the entries before e, which is all of them if e is nil.
func (q *queue) ahead(e *entry) []*entry {
	if e == nil {
		return q.entries
	}
	return q.entries[:slices.Index(q.entries, e)]
}

// liveBlockers is like blockers for e, or for a newcomer if e is nil. It returns only entries that are alive.
func (q *queue) liveBlockers(e *entry, limit int) []*entry {
	for {
		if found := blockers(q.ahead(e), limit); q.reviewAll(found) {
			return found
		}
	}
}

// acquire makes one attempt, which grants a hold that is bound to the file's pin if bind is set. If the lock is taken,
// it returns ErrHeld. With r.Wait, it then also refreshes or adds the owner's entry, and tells w what to wait for.
func (q *queue) acquire(r *driver.Request, bind bool, w *waiter) (*driver.Hold, error) {
	e := q.find(r.Owner, 0)
	if e != nil && e.limit != r.Limit {
		return nil, driver.ErrLimitChanged
	}
	if (e != nil && e.isGranted()) || len(q.liveBlockers(e, r.Limit)) == 0 {
		return q.grant(e, r, bind)
	}

	// The blockers may have ended since they were tested, but one of them has held the lock or waited during this call.
	held := driver.HeldError(q.entries[0].label)
	if first := q.first(); first != nil && first != e {
		held = driver.HeldError(first.label)
	}
	if !r.Wait {
		if e == nil {
			return nil, held
		}
		return nil, cmp.Or[error](q.remove(e), held)
	}
	waitState := waiting
	if r.Detached {
		waitState = waitingDetached
	}
	e, err := q.put(e, r, waitState, r.TTL)
	if err != nil {
		return nil, err
	}
	w.watch(q, e)
	return nil, held
}

// grant makes e a holder, or adds a holder if e is nil.
func (q *queue) grant(e *entry, r *driver.Request, bind bool) (*driver.Hold, error) {
	if len(q.entries) == 0 {
		if err := excludeEarlierVersion(q.file.Name()); err != nil {
			return nil, err
		}
	}
	// If the owner has retried while its first call was running, the pin is that call's, and may end with it.
	bind = bind && (e == nil || e.token == q.file.pinned)
	heldState, keep := leased, r.TTL
	switch {
	case bind:
		heldState, keep = bound, 0
		if e != nil {
			e.keep = 0 // the time that it had as a waiter
		}
	case e != nil && e.state == bound:
		heldState = bound
	}
	e, err := q.put(e, r, heldState, keep)
	if err != nil {
		return nil, err
	}
	return &driver.Hold{Request: *r, Token: e.token, ValidFrom: q.instant, NoExpiry: bind}, nil
}

// put gives e a state and at least the time keep. If e is nil, it adds an entry for r.
func (q *queue) put(e *entry, r *driver.Request, s state, keep time.Duration) (*entry, error) {
	if e == nil {
		return q.join(r.Name, entry{
			state: s, limit: r.Limit, ttl: r.TTL, written: q.now, keep: keep, owner: []byte(r.Owner), label: []byte(r.Label),
		}, r.Detached)
	}
	e.state, e.ttl = s, r.TTL
	e.extend(q.now, keep)
	return e, q.file.writeEntry(e)
}

// renew extends a hold to its TTL if it expires, and in any case to the end of its minimum hold time.
func (q *queue) renew(h *driver.Hold) error {
	e := q.find(h.Owner, h.Token)
	if e == nil || !e.isGranted() {
		return driver.ErrLost
	}
	keep := minimumLeft(h, q.instant)
	if !h.NoExpiry || h.Detached {
		keep = max(keep, h.TTL)
	}
	_, err := q.put(e, &h.Request, e.state, keep) // which also keeps temporary-file cleaners away
	return err
}

// minimumLeft returns what is left of the hold's minimum hold time.
func minimumLeft(h *driver.Hold, at driver.Instant) time.Duration {
	if h.MinimumEnd == 0 {
		return 0
	}
	return max(h.MinimumEnd.Sub(at), 0)
}

// release ends a hold after delay. If inherited is set, the hold also lasts until child processes have closed its pin.
func (q *queue) release(h *driver.Hold, delay time.Duration, inherited bool) error {
	e := q.find(h.Owner, h.Token)
	if e == nil {
		return driver.ErrLost
	}
	if !e.isGranted() || (delay == 0 && !inherited) {
		return q.remove(e)
	}
	if delay > 0 {
		e.owner = []byte(handle.RetiredOwner(h))
	}
	if !inherited {
		e.state = leased
	}
	e.written, e.keep = q.now, delay
	q.departed = append(q.departed, e.token)
	return q.file.writeEntry(e)
}
