package driver

import (
	"sync/atomic"
	"time"
)

// Instant is a reading, in nanoseconds, of the monotonic clock used for lease deadlines. On Linux, macOS and Windows
// it includes time spent in system suspend. It has no meaning outside this process.
type Instant int64

// Add returns the instant d later.
func (i Instant) Add(d time.Duration) Instant { return i + Instant(d) }

// Sub returns the duration i-j.
func (i Instant) Sub(j Instant) time.Duration { return time.Duration(i - j) }

// On Unix, Go's monotonic clock stops during suspend, but its wall clock does not. Reading the suspended time from the
// kernel costs about 1 µs, so Now does it only when the two clocks have drifted by a millisecond.
var (
	start            = time.Now()
	startWall        = start.Round(0)
	lastDrift        atomic.Int64 // wall clock minus monotonic clock at the last kernel reading
	suspended        atomic.Int64 // total time suspended since start
	suspendedAtStart = suspendedTime()
)

// bubbleStart keeps instants positive inside a testing/synctest bubble, whose clock starts in the past.
const bubbleStart = 1 << 60

// Now returns the current instant. Inside a testing/synctest bubble it follows the bubble's clock.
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
