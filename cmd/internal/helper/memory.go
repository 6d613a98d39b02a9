package helper

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// minBurst is the number of goroutines whose stacks are worth a garbage collection.
	minBurst = 1000

	// garbageAllowance is how many bytes the process may allocate between two collections.
	garbageAllowance = 8 << 20

	// minGCPercent keeps a large heap from being collected all the time.
	minGCPercent = 25
)

// manageMemory keeps the process small, because a kill for memory costs the application every lease. It never returns.
func manageMemory() {
	liveHeap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	peak := 0
	for range time.Tick(tick) {
		// By default, the heap doubles between collections. That is too often with few locks, and too much with many.
		metrics.Read(liveHeap)
		live := max(liveHeap[0].Value.Uint64(), garbageAllowance/2)
		debug.SetGCPercent(int(max(100*garbageAllowance/live, minGCPercent)))

		// A call that waits has a stack of about 10 kB, several times what a held lock needs. After a burst, Go's runtime
		// would keep those for minutes.
		goroutines := runtime.NumGoroutine()
		peak = max(peak, goroutines)
		if peak >= minBurst && goroutines < peak/4 {
			debug.FreeOSMemory()
			peak = goroutines
		}
	}
}
