package driver

import (
	"encoding/binary"
	"sync"
	"syscall"
	"time"
)

var sleep struct {
	sync.Mutex
	offset time.Duration // the previous result of uptimeOffset
	total  time.Duration
}

// suspendedTime returns the time the machine has been suspended, plus a constant. It sums only the increases of
// uptimeOffset, because NTP can slowly decrease it, which would hide part of the next suspend.
func suspendedTime() time.Duration {
	sleep.Lock()
	defer sleep.Unlock()
	offset := uptimeOffset()
	sleep.total += max(offset-sleep.offset, 0)
	sleep.offset = offset
	return sleep.total
}

// uptimeOffset returns the time since boot minus Go's monotonic clock. Setting the wall clock has no effect, because
// the kernel moves the boot time by the same amount. The C library derives CLOCK_MONOTONIC in the same way.
func uptimeOffset() time.Duration {
	for {
		before := time.Now()
		boot, now := bootTime(), time.Now()
		if boot.Equal(bootTime()) && time.Since(before) < time.Millisecond { // neither set nor preempted meanwhile
			return now.Sub(boot) - now.Sub(start)
		}
	}
}

// bootTime returns the Unix epoch if a sandbox denies the query. Setting the clock forward then counts as a suspend,
// which is safe.
func bootTime() time.Time {
	var timeval [16]byte
	value, _ := syscall.Sysctl("kern.boottime")
	copy(timeval[:], value) // Sysctl drops a trailing zero byte
	seconds, micros := binary.NativeEndian.Uint64(timeval[:]), binary.NativeEndian.Uint32(timeval[8:])
	return time.Unix(int64(seconds), int64(micros)*1000)
}
