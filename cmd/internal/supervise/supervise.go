// Package supervise runs a command so that neither it nor its descendants outlive a lock.
//
// The command is the child of a guard process, which is a second instance of the current executable. The guard
// terminates all descendants when the command exits, when the lock is lost, and when this process dies, even by
// SIGKILL. See [Descendants] for the exceptions to the first.
//
// The guard's protocol and deadlines are the same everywhere. Each platform supplies a tree, which finds and kills the
// descendants, and a child, which starts the command and passes signals to it. Linux uses a subreaper, Windows a job
// object, and macOS a process group. The build tag "portable" selects the process group on Linux too, for testing.
//
// Call [Check] before acquiring the lock and [Start] afterward. Report every new deadline with [Run.Extend], and a lost
// lock with [Run.Terminate]. Release the lock only after [Run.Wait] returns.
//
// If this process was started with SIGHUP or SIGINT ignored, the command ignores them too, and it ignores SIGQUIT along
// with SIGINT. On Linux, the same goes for SIGTSTP, SIGTTIN and SIGTTOU. The Go runtime resets other signals.
//
// On Linux, this package reaps all children of the process, so a program must not use os/exec after its first call to
// Start, or at all when running as PID 1.
package supervise

import (
	"os"
	"runtime"
	"syscall"
	"time"
)

// A Command describes a program to run.
type Command struct {
	Args      []string      // the program, resolved as by Check, and its arguments
	Env       []string      // NAME=value entries that extend or override the environment
	Files     []*os.File    // lock files to keep open in the guard and, except with LeaveDescendants, the command
	KillAfter time.Duration // time between SIGTERM and SIGKILL

	Descendants Descendants

	Deadline       time.Time // the lock's initial deadline, or zero if it has none; see Run.Extend
	Stdout, Stderr *os.File  // nil selects this process's own

	// Notify, if not nil, is called by Wait with an event and a human-readable message. The events are "background"
	// (WaitAfterSuccess is waiting for descendants), "leftover" (descendants outlived the command and are being
	// terminated), "stuck" (some processes cannot be killed) and "guard" (the guard was killed, so the command is being
	// killed too).
	Notify func(event, text string)
}

// Descendants says what becomes of the processes that are still running when the command has exited.
type Descendants int

const (
	// TerminateDescendants terminates them, and is the default.
	TerminateDescendants Descendants = iota

	// WaitDescendants lets them run on under the lock. Terminate and the deadline still apply to them, and after SIGINT
	// or SIGTERM to this process they are terminated.
	WaitDescendants

	// LeaveDescendants lets them run on without the lock. They are terminated all the same if the command is killed by a
	// signal, or exits only after Terminate, the deadline or a forwarded signal. It requires [CanLeaveDescendants].
	LeaveDescendants

	// WaitAfterSuccess is WaitDescendants if the command exits 0, but only until no descendant is left in this process's
	// session. It then terminates the rest, which are daemons such as gpg-agent and might never exit. After any other
	// exit, and on Windows, it is TerminateDescendants.
	WaitAfterSuccess
)

// CanLeaveDescendants reports whether this platform supports [LeaveDescendants]. On Windows, the processes of a job
// object end with it.
const CanLeaveDescendants = runtime.GOOS != "windows"

// Exit statuses for a command that cannot be started.
const (
	StatusNoGuard       = 70
	StatusNotExecutable = 126
	StatusNotFound      = 127
)

// An Error explains why a command cannot be started.
type Error struct {
	Status int // the exit status to report
	Text   string
}

func (e *Error) Error() string { return e.Text }

func cannotExecute(path string, err error) *Error {
	return &Error{StatusNotExecutable, path + ": cannot execute: " + err.Error()}
}

// A Result describes how a command exited.
type Result struct {
	Err     *Error         // non-nil if the command could not be started
	Expired bool           // the command was terminated because of the deadline set by Extend
	Signal  syscall.Signal // the signal that terminated the command, if any; SIGKILL if the guard was killed
	Waited  bool           // [WaitAfterSuccess] has waited for descendants

	exitCode int
}

// Exited returns the result of a command that exited normally with the given code.
func Exited(code int) Result { return Result{exitCode: code} }

// Code returns the exit status as a shell reports it, which is 128+n for a command terminated by signal n.
func (r Result) Code() int {
	switch {
	case r.Err != nil:
		return r.Err.Status
	case r.Signal != 0:
		return 128 + int(r.Signal)
	}
	return r.exitCode
}

// Exit terminates this process with the command's exit status or, if possible, its signal. Dying by the same signal
// lets Ctrl-C abort an enclosing shell script. Exit does not print Err.
func (r Result) Exit() {
	if r.Err == nil && r.Signal != 0 {
		dieBy(r.Signal)
	}
	os.Exit(r.Code())
}
