// Package supervise runs a command so that neither it nor anything that it starts outlives a lock.
//
// The command is the child of a small guard process, which is this program started again. The guard ends all
// descendants of the command when the command has ended, when the lock is lost, and when this process dies, even
// by kill -9. The command stays in the caller's process group and session, so the terminal, ^C, ^Z and nohup work as
// they do without us. It needs Linux; elsewhere Check and Start fail.
//
//	err := supervise.Check(args[0])                                 // before the lock is asked for
//	ctx, stop := signal.NotifyContext(ctx, supervise.Signals()...) // until the lock is released
//	…                                                              // get the lock, unless ctx ends
//	run, err := supervise.Start(supervise.Command{Args: args, Grace: 10 * time.Second})
//	if ctx.Err() != nil { run.Terminate() }                              // a signal came just before Start
//	run.Extend(left)                                               // now and after each renewal
//	result := run.Wait()                                           // all are dead now: release the lock
//	result.Exit()
//
// Of the signals that the caller ignores, the command ignores HUP, INT, TSTP, TTIN and TTOU too, and QUIT together with
// INT. The Go runtime resets the others, such as TERM and PIPE, when the program starts.
//
// A program that imports this package must not use os/exec from the first Start on, nor ever as process 1: all its
// children are reaped here.
package supervise

import (
	"os"
	"syscall"
	"time"
)

// A Command says what to run, and how.
type Command struct {
	Args  []string      // the program, found as by Check, and its arguments
	Env   []string      // NAME=value, in addition to our own environment or in place of what is there
	Files []*os.File    // stay open in the guard and the command: the descriptors of a file lock
	Grace time.Duration // from TERM to KILL
	// Notify, if not nil, is called by Wait with what a person should know at once, as a word for programs and a text:
	// "left" (the command left processes behind, which are being ended), "stuck" (processes cannot be killed and are
	// waited for), "guard" (the guard was killed; the command is being killed too).
	Notify func(event, text string)
}

// An Error says why a command cannot be run.
type Error struct {
	Status int // the exit status for it: 126 not runnable, 127 not found, 70 the guard cannot be started
	Text   string
}

func (e *Error) Error() string { return e.Text }

// A Result says how a command ended.
type Result struct {
	Err     *Error             // the command could not be started after all; or nil
	Expired bool               // the command was ended because the time given to Extend ran out
	Status  syscall.WaitStatus // of the command; killed, if the guard was
}

// Code returns the exit status that a shell shows: the command's own, or 128 + n if signal n ended it.
func (r Result) Code() int {
	switch {
	case r.Err != nil:
		return r.Err.Status
	case r.Status.Signaled():
		return 128 + int(r.Status.Signal())
	}
	return r.Status.ExitStatus()
}
