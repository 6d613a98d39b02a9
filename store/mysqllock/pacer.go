package mysqllock

import (
	"cmp"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// The bounds of a waiter's polling interval.
const (
	minPollInterval      = time.Millisecond // multiplied by the waiter's position
	maxPollInterval      = time.Second
	maxIntervalPerTurn   = 50 * time.Millisecond
	stallBackoffFraction = 16 // a stalled queue is polled at this fraction of the stall's length
	loadSheddingFraction = 16 // a waiter sleeps for at least this fraction of its wait at the latest latency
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
		p.turns = turns
		p.advancedAt = now
	}
	p.latency = min(cmp.Or(p.latency, latency), latency)

	stall := now.Sub(p.advancedAt)
	untilNext := time.Duration(turns-1) * max(p.turnTime, p.latency) // a turn takes at least a round trip
	interval := max(
		min(untilNext/2, now.Sub(p.joinedAt)), // an early estimate is unreliable
		min(time.Duration(turns)*stall/stallBackoffFraction, stall/2),
	)
	interval = max(min(interval, time.Duration(turns)*maxIntervalPerTurn), time.Duration(waitersAhead+1)*minPollInterval)
	// On an overloaded server, the polls of distant waiters would crowd out the hand-offs that they are waiting for.
	loadShedding := time.Duration(turns-1) * latency / loadSheddingFraction
	return max(min(interval, maxPollInterval), loadShedding)
}
