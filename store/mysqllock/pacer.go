package mysqllock

import (
	"cmp"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// The bounds of a waiter's polling interval.
const (
	minPollInterval       = time.Millisecond // multiplied by the waiter's position
	maxPollInterval       = time.Second
	maxIntervalPerHandOff = 50 * time.Millisecond
	stallBackoffFraction  = 16 // a stalled queue is polled at this fraction of the stall's length
	loadSheddingFraction  = 16 // a waiter sleeps for at least this fraction of its wait at the latest latency
)

// A pacer chooses a waiter's polling intervals. It sleeps for half of the expected time until the waiter is first
// in the queue, so the number of polls per grant grows only logarithmically with the queue's length. The first waiter
// polls continuously at first, and backs off while the queue does not advance.
//
// A waiter that oversleeps stalls the queue, which must not make the others oversleep as well. The estimates are
// therefore the shortest times observed, and a stall causes a sleep of only a fraction of its own length.
type pacer struct {
	handOffs             int // as of the latest poll; 0 before the first
	joinedAt, advancedAt driver.Instant
	holdTime, latency    time.Duration // estimates; 0 if unknown
}

// next records a poll that found the given number of hand-offs and waiters ahead, and returns how long to sleep
// before the next poll.
func (p *pacer) next(now driver.Instant, latency time.Duration, handOffs, waitersAhead int) time.Duration {
	if p.handOffs == 0 {
		p.joinedAt = now
	}
	if handOffs < p.handOffs {
		observed := now.Sub(p.advancedAt) / time.Duration(p.handOffs-handOffs)
		p.holdTime = min(cmp.Or(p.holdTime, observed), observed)
	}
	if handOffs != p.handOffs {
		p.handOffs = handOffs
		p.advancedAt = now
	}
	p.latency = min(cmp.Or(p.latency, latency), latency)

	stall := now.Sub(p.advancedAt)
	untilNext := time.Duration(handOffs-1) * max(p.holdTime, p.latency) // a hand-off takes at least a round trip
	interval := max(
		min(untilNext/2, now.Sub(p.joinedAt)), // an early estimate is unreliable
		min(time.Duration(handOffs)*stall/stallBackoffFraction, stall/2),
	)
	interval = min(interval, time.Duration(handOffs)*maxIntervalPerHandOff)
	interval = max(interval, time.Duration(waitersAhead+1)*minPollInterval)
	// On an overloaded server, the polls of distant waiters would crowd out the hand-offs that they are waiting for.
	loadShedding := time.Duration(handOffs-1) * latency / loadSheddingFraction
	return max(min(interval, maxPollInterval), loadShedding)
}
