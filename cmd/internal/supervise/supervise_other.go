//go:build !linux

package supervise

import (
	"os"
	"syscall"
	"time"
)

// A Run is a started command.
type Run struct{}

// Check always returns an [*Error] on this platform.
func Check(string) error {
	return &Error{StatusNoGuard, "running a command under a lock requires Linux"}
}

// Start always returns an [*Error] on this platform.
func Start(c Command) (*Run, error) { return nil, Check(c.Args[0]) }

// Extend does nothing.
func (*Run) Extend(time.Duration) {}

// Terminate does nothing.
func (*Run) Terminate() {}

// Wait returns immediately.
func (*Run) Wait() Result { return Result{} }

// Signals returns the signals that should cancel a wait for a lock.
func Signals() []os.Signal {
	return []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM}
}

// Exit terminates this process with the status returned by [Result.Code].
func (r Result) Exit() { os.Exit(r.Code()) }
