//go:build unix && (!linux || portable)

package supervise

import (
	"os/signal"
	"syscall"
)

func ignored(s syscall.Signal) bool { return signal.Ignored(s) }

// dieBy terminates this process by s, unless the Go runtime would ignore that signal or print a stack trace.
func dieBy(s syscall.Signal) {
	if s == syscall.SIGHUP || s == syscall.SIGINT || s == syscall.SIGTERM || s == syscall.SIGKILL {
		signal.Reset(s)
		raise(s)
	}
}
