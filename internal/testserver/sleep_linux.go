package testserver

import (
	"os"
	"sync"
	"syscall"
	"time"
	"unsafe"
)

// Sleep pauses for d. Unlike Go's timers, which can fire a millisecond late in an idle process, it is precise enough
// to simulate a local network.
func Sleep(d time.Duration) {
	if d > 0 && !sleepOnTimerFD(d) {
		<-time.After(d)
	}
}

// idleTimers holds timerfd(2) files. The garbage collector closes the ones that it drops.
var idleTimers sync.Pool

// sleepOnTimerFD pauses for d and reports whether it succeeded.
func sleepOnTimerFD(d time.Duration) bool {
	timer, ok := idleTimers.Get().(*os.File)
	if !ok {
		const clockMonotonic = 1
		fd, _, errno := syscall.Syscall(syscall.SYS_TIMERFD_CREATE, clockMonotonic, syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
		if errno != 0 {
			return false
		}
		timer = os.NewFile(fd, "timerfd")
	}
	defer idleTimers.Put(timer)
	spec := [2]syscall.Timespec{1: syscall.NsecToTimespec(d.Nanoseconds())} // interval, first expiry
	_, _, errno := syscall.Syscall6(syscall.SYS_TIMERFD_SETTIME, timer.Fd(), 0, uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
	if errno != 0 {
		return false
	}
	var expirations [8]byte
	_, err := timer.Read(expirations[:])
	return err == nil
}
