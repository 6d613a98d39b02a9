package supervise

import (
	"os"
	"syscall"
	"unsafe"
)

// forwardedSignals are the signals that the command gets if they came to us alone.
var forwardedSignals = []syscall.Signal{
	syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2,
}

// Signals returns those of HUP, INT, QUIT and TERM that our caller does not want us to ignore, as nohup does. A program
// that catches signals while it waits for the lock must catch no others of them.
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

// action returns what the kernel does with a signal, and sets it to the default if set is not nil. Package os/signal
// knows it for a few signals only.
func sigaction(s syscall.Signal, set *[4]uint64) uintptr {
	var old [4]uint64 // a struct sigaction, of which the handler comes first
	_, _, _ = syscall.RawSyscall6(syscall.SYS_RT_SIGACTION, uintptr(s), uintptr(unsafe.Pointer(set)),
		uintptr(unsafe.Pointer(&old)), 8, 0, 0)
	return uintptr(old[0])
}
