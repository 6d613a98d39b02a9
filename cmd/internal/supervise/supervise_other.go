//go:build !linux

package supervise

import (
	"os"
	"syscall"
	"time"
)

// A Run is a command that was started.
type Run struct{}

// Check returns an *Error.
func Check(string) error {
	return &Error{70, "a command can be run under a lock on Linux only: elsewhere, what it starts could not be ended"}
}

// Start returns an *Error.
func Start(c Command) (*Run, error) { return nil, Check(c.Args[0]) }

// Extend does nothing.
func (*Run) Extend(time.Duration) {}

// Terminate does nothing.
func (*Run) Terminate() {}

// Wait returns at once.
func (*Run) Wait() Result { return Result{} }

// Signals returns the signals that end a wait for a lock.
func Signals() []os.Signal {
	return []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM}
}

// Exit ends this process with the status that a shell shows for the result.
func (r Result) Exit() { os.Exit(r.Code()) }
