package driver

import (
	"sync/atomic"
	"time"
)

// Instant is a reading of the clock by which a holder trusts its lease. It only grows, runs on while the
// machine is suspended, and means nothing to another process.
type Instant int64

// Add returns the instant d later.
func (i Instant) Add(d time.Duration) Instant { return i + Instant(d) }

// Sub returns the time from j to i.
func (i Instant) Sub(j Instant) time.Duration { return time.Duration(i - j) }

// Go's monotonic clock stands still during suspend, but its wall clock does not. So the kernel's clock,
// which costs 1 µs, is asked only when the two have moved apart by a millisecond.
var (
	start            = time.Now()
	startWall        = start.Round(0)
	lastDrift        atomic.Int64 // wall clock minus monotonic clock, when the kernel was asked last
	suspended        atomic.Int64 // how long the machine was suspended since the start
	suspendedAtStart = suspendedTime()
)

// bubbleStart keeps the instants of a testing/synctest bubble positive: its time lies before ours.
const bubbleStart = 1 << 60

// Now reads the clock. Within a testing/synctest bubble it follows the bubble's time.
func Now() Instant {
	now := time.Now()
	sinceStart := now.Sub(start)
	if sinceStart < 0 {
		return bubbleStart + Instant(sinceStart)
	}
	drift := now.Round(0).Sub(startWall) - sinceStart
	if (drift - time.Duration(lastDrift.Load())).Abs() > time.Millisecond {
		if s := int64(suspendedTime() - suspendedAtStart); s-suspended.Load() > int64(time.Millisecond) {
			suspended.Store(s)
		}
		lastDrift.Store(int64(drift))
	}
	return Instant(sinceStart) + Instant(suspended.Load())
}
