//go:build !portable

package supervise

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

func ignored(s syscall.Signal) bool {
	const sigIgnore = 1 // SIG_IGN
	return sigaction(s, nil) == sigIgnore
}

// dieBy terminates this process by the default action of s.
func dieBy(s syscall.Signal) {
	_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // avoid a second core dump
	sigaction(s, new([4]uint64))
	raise(s)
}

// sigaction returns the current handler for s and, if set is not nil, installs a new action. Package os/signal reports
// the inherited setting for only a few signals.
func sigaction(s syscall.Signal, set *[4]uint64) uintptr {
	var old [4]uint64 // struct sigaction; the handler is the first field
	_, _, _ = syscall.RawSyscall6(syscall.SYS_RT_SIGACTION, uintptr(s), uintptr(unsafe.Pointer(set)),
		uintptr(unsafe.Pointer(&old)), 8, 0, 0)
	return uintptr(old[0])
}
