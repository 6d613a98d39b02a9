package mysqllock

import (
	"cmp"
	"context"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// An acquisition is the state of one call to Acquire in the lease mode.
type acquisition struct {
	request *driver.Request
	hold    *driver.Hold // set when the lock is granted
	held    error        // the latest ErrHeld

	queued    bool // the owner is believed to have an entry
	refreshed bool // this call created or extended that entry

	pacer        pacer
	pollInterval time.Duration // from the start of the latest attempt to the start of the next
}

// attempt sets a.hold or returns ErrHeld. It takes one statement to acquire a free lock or to poll, and two to join
// the queue.
func (a *acquisition) attempt(ctx context.Context, t table) error {
	r := a.request
	var seen []entry
	for {
		if !a.queued {
			if err := a.join(ctx, t, seen); a.hold != nil || err != nil {
				return err
			}
		}
		q, err := a.read(ctx, t)
		if err != nil {
			return err
		}
		i := q.find(r.Owner, 0)
		if a.queued = i >= 0; !a.queued {
			if !r.Wait && !q.admits(r.Limit) {
				return driver.HeldError(q.entries[0].label)
			}
			seen = q.entries
			continue
		}
		if q.entries[i].limit != r.Limit {
			return driver.ErrLimitChanged
		}
		current, err := a.refresh(ctx, t, q, i)
		if err != nil {
			return err
		}
		if current {
			return a.conclude(q, i)
		}
	}
}

// read returns the queue without its expired entries. A renewal that started before an expiry may still be in flight,
// so expired entries must be evicted from the row before anyone takes their place. A waiter evicts them only if that
// would give it the lock, so that one expiry does not cause a write from every waiter.
func (a *acquisition) read(ctx context.Context, t table) (*queue, error) {
	for {
		stored, err := t.read(ctx, a.request.Name)
		if err != nil {
			return nil, err
		}
		q := *stored
		q.entries = stored.live()
		if i := q.find(a.request.Owner, 0); i >= 0 && !q.isHolder(i) {
			return &q, nil
		}
		if found, err := t.evict(ctx, stored); !found || err != nil {
			return &q, err
		}
	}
}

// join adds the owner to the queue, and sets a.hold if that grants the lock.
func (a *acquisition) join(ctx context.Context, t table, seen []entry) error {
	sent := driver.Now()
	token, queued, err := t.join(ctx, a.request, seen)
	a.refreshed = queued
	if token != 0 {
		a.hold = &driver.Hold{Request: *a.request, Token: token, ValidFrom: sent}
	}
	return err
}

// refresh extends the entry at index i if an earlier call created it or a quarter of its TTL has elapsed. It returns
// false if the entry has changed since q was read.
func (a *acquisition) refresh(ctx context.Context, t table, q *queue, i int) (current bool, err error) {
	e, ttl := q.entries[i], a.request.TTL
	extended := e.extended(q.now+micros(ttl), micros(ttl))
	if extended == e || a.refreshed && q.expiresIn(e) > ttl*3/4 {
		return true, nil
	}
	a.refreshed, err = t.swap(ctx, map[string][]edit{q.name: {{e, extended}}})
	q.entries[i] = extended
	return a.refreshed, err
}

// conclude sets a.hold if the entry at index i holds the lock. Otherwise it schedules a poll and returns ErrHeld.
func (a *acquisition) conclude(q *queue, i int) error {
	e, ttl := q.entries[i], a.request.TTL
	elapsed := max(ttl-q.expiresIn(e), 0) // since the entry was last extended
	if q.isHolder(i) {
		a.hold = &driver.Hold{Request: *a.request, Token: uint64(e.token), ValidFrom: q.readAt.Add(-elapsed)}
		return nil
	}
	waitersAhead := i - countHolders(q.entries)
	interval := a.pacer.next(q.readAt, driver.Now().Sub(q.readAt), q.turnsBefore(i), waitersAhead)
	a.pollInterval = min(interval, ttl/3-elapsed)
	a.held = driver.HeldError(q.entries[0].label)
	return a.held
}

// The bounds of a waiter's polling interval.
const (
	minPollInterval      = time.Millisecond // multiplied by the waiter's position
	maxPollInterval      = time.Second
	maxIntervalPerTurn   = 50 * time.Millisecond
	stallBackoffFraction = 16 // a stalled queue is polled at this fraction of the stall's length
)

// A pacer chooses a waiter's polling intervals. It sleeps for half of the expected time until the waiter is next
// in line, so the number of polls per grant grows only logarithmically with the length of the queue. The next in line
// polls continuously at first, and backs off while the queue does not advance.
//
// A waiter that oversleeps stalls the queue, which must not make the others oversleep as well. The estimates are
// therefore the shortest times observed, and a stall causes a sleep of only a fraction of its own length.
type pacer struct {
	turns                int // as of the latest poll; 0 before the first
	joinedAt, advancedAt driver.Instant
	turnTime, latency    time.Duration // estimates; 0 if unknown
}

// next records a poll that found the given number of turns and waiters ahead, and returns the interval to the next.
func (p *pacer) next(now driver.Instant, latency time.Duration, turns, waitersAhead int) time.Duration {
	if p.turns == 0 {
		p.joinedAt = now
	}
	if turns < p.turns {
		observed := now.Sub(p.advancedAt) / time.Duration(p.turns-turns)
		p.turnTime = min(cmp.Or(p.turnTime, observed), observed)
	}
	if turns != p.turns {
		p.turns, p.advancedAt = turns, now
	}
	p.latency = min(cmp.Or(p.latency, latency), latency)

	stall := now.Sub(p.advancedAt)
	untilNext := time.Duration(turns-1) * max(p.turnTime, p.latency) // a turn takes at least a round trip
	interval := max(
		min(untilNext/2, now.Sub(p.joinedAt)), // an early estimate is unreliable
		min(time.Duration(turns)*stall/stallBackoffFraction, stall/2),
	)
	interval = max(min(interval, time.Duration(turns)*maxIntervalPerTurn), time.Duration(waitersAhead+1)*minPollInterval)
	return min(interval, maxPollInterval)
}
