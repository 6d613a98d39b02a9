package supervise

import (
	"os"
	"syscall"
	"unsafe"
)

// forwardedSignals are passed on to the command if only this process received them.
var forwardedSignals = []syscall.Signal{
	syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2,
}

// Signals returns the signals that should cancel a wait for a lock: SIGHUP, SIGINT, SIGQUIT and SIGTERM, except any
// that are being ignored, as under nohup. Catching an ignored signal would keep the command from inheriting that
// setting.
func Signals() []os.Signal { return notIgnored(forwardedSignals[:4]...) }

func notIgnored(signals ...syscall.Signal) []os.Signal {
	var out []os.Signal
	for _, s := range signals {
		if sigaction(s, nil) != sigIgnore {
			out = append(out, s)
		}
	}
	return out
}

const sigIgnore = 1 // SIG_IGN

// sigaction returns the current handler for s and, if set is not nil, installs a new action. Package os/signal reports
// the inherited setting for only a few signals.
func sigaction(s syscall.Signal, set *[4]uint64) uintptr {
	var old [4]uint64 // struct sigaction; the handler is the first field
	_, _, _ = syscall.RawSyscall6(syscall.SYS_RT_SIGACTION, uintptr(s), uintptr(unsafe.Pointer(set)),
		uintptr(unsafe.Pointer(&old)), 8, 0, 0)
	return uintptr(old[0])
}
