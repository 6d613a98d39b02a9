package filelock

import (
	"os"
	"syscall"
	"time"
	"unsafe"
)

// bootName identifies the clock that uptime reads, or is empty. A time namespace has a clock of its own.
func bootName() string {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	offsets, _ := os.ReadFile("/proc/self/timens_offsets")
	return string(id) + string(offsets)
}

func uptime() time.Duration {
	const clockBoottime = 7
	var t syscall.Timespec
	_, _, _ = syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&t)), 0)
	return time.Duration(t.Nano())
}

func preciseNow() time.Time { return time.Now() }
