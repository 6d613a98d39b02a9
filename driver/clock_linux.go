package driver

import (
	"syscall"
	"time"
	"unsafe"
)

// suspendedTime returns the total time the machine has been suspended since boot.
func suspendedTime() time.Duration {
	const monotonic, boottime = 1, 7
	for {
		before, boot, after := clock(monotonic), clock(boottime), clock(monotonic)
		if after-before < time.Millisecond { // otherwise the thread was preempted between the readings
			return boot - (before+after)/2
		}
	}
}

func clock(id uintptr) time.Duration {
	var t syscall.Timespec
	_, _, _ = syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, id, uintptr(unsafe.Pointer(&t)), 0)
	return time.Duration(t.Nano())
}
