//go:build !portable

package supervise

import (
	"cmp"
	"errors"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// jobControlSignals are caught by the guard's parent, because the guard stops it once the command has stopped. If it
// also stopped by itself, the shell could resume the job before the guard's signal arrived. SIGTTOU is left alone,
// because a process that catches it retries a write to the terminal forever.
var jobControlSignals = []syscall.Signal{syscall.SIGTSTP, syscall.SIGTTIN}

// A tree is the set of this process's descendants. None can escape, because the guard and its parent are subreapers.
type tree struct {
	guard int // process ID; set only in the parent
}

func (t *tree) startGuard(inherit []uintptr, args []string, attr *syscall.ProcAttr) (err error) {
	startReaper()
	// Adopt the guard's descendants if it is killed.
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return err
	}
	// A separate process group shields the guard from Ctrl-C until it handles signals. Group 0 belongs to another PID
	// namespace and could not be rejoined.
	attr.Sys = &syscall.SysProcAttr{Setpgid: syscall.Getpgrp() != 0}
	t.guard, err = forkGuard("/proc/self/exe", inherit, args, attr)
	return err
}

func (t *tree) waitForGuard() {
	for err := error(unix.EINTR); errors.Is(err, unix.EINTR); {
		err = unix.Waitid(unix.P_PID, t.guard, nil, unix.WEXITED|unix.WNOWAIT, nil)
	}
}

// members returns all descendants of this process, including any that predate Start.
func (*tree) members() []process {
	children := map[int][]process{}
	for _, p := range processTable() {
		children[p.parent] = append(children[p.parent], p)
	}
	found := children[os.Getpid()]
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].pid]...)
	}
	return found
}

// empty reports whether this process has no children, which for a subreaper means no descendants. Scanning /proc
// instead could miss a process whose parent exits during the scan.
func (*tree) empty() bool {
	err := unix.Waitid(unix.P_ALL, 0, nil, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
	return errors.Is(err, unix.ECHILD)
}

func (*tree) close() {}

// A child is the guard's command. It stays in the parent's process group and session, so the terminal, job control and
// nohup work as usual.
type child struct {
	tree   tree
	pid    int
	parent int // the guard's parent
	stops  stopDetector
	exited bool
}

// start joins the parent's process group and then starts the command. In the other order, the command could exit as the
// only member whose parent is outside the group, as it does at once if an exec fails. The kernel would then take the
// group for newly orphaned, and if it had a stopped member, send SIGHUP to all of them.
func (c *child) start(path string, args []string, _ []uintptr, signals chan os.Signal) (failure *Error) {
	runtime.LockOSThread() // Pdeathsig fires when the thread that started the command exits
	c.parent = os.Getppid()
	if err := cmp.Or(joinGroupOf(c.parent), unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)); err != nil {
		return cannotExecute(path, err)
	}
	c.pid, failure = forkCommand(path, args, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL})

	// A signal to the group may have come before the command existed, so it must not count as delivered. The parent has
	// received it too, and will ask for it to be forwarded.
	discardPending(signals)
	_ = os.WriteFile("/proc/self/comm", []byte(guardName), 0) // last, so that the name shows that the guard is ready
	return failure
}

func joinGroupOf(pid int) error {
	group, err := syscall.Getpgid(pid)
	if err != nil || group == 0 { // the guard has never left a group that belongs to another PID namespace
		return err
	}
	return syscall.Setpgid(0, group)
}

// discardPending drops the signals that have arrived for a channel from catchSignals.
func discardPending(signals chan os.Signal) {
	signal.Stop(signals) // returns once all of them are in the channel
	for len(signals) > 0 {
		<-signals
	}
	catchSignals(signals)
}

// wait reaps all children, sends the command's status changes, and closes the channel when no children remain. Orphans
// are reparented to the guard before their parent can be reaped, so at that point all descendants have exited.
func (c *child) wait(changes chan<- syscall.WaitStatus) {
	reaped := false // from then on, a descendant can reuse the command's process ID
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WUNTRACED|syscall.WCONTINUED, nil)
		if errors.Is(err, syscall.ECHILD) {
			close(changes)
			return
		}
		if pid == c.pid && !reaped {
			reaped = status.Exited() || status.Signaled()
			changes <- status
		}
	}
}

// handleStatus reports whether the command has exited. It also stops and continues the parent along with the command,
// so that the shell's job control sees them as one job.
func (c *child) handleStatus(status syscall.WaitStatus) (result Result, exited bool) {
	if !status.Stopped() {
		c.signalParent(syscall.SIGCONT)
	} else if s := status.StopSignal(); s != syscall.SIGSTOP || c.stops.record(s) {
		c.signalParent(syscall.SIGSTOP)
	}
	c.exited = status.Exited() || status.Signaled()
	return resultOf(status), c.exited
}

// observe reports whether a signal that the guard received has also reached the command.
func (c *child) observe(s syscall.Signal) bool {
	if slices.Contains(jobControlSignals, s) {
		stopped := c.stops.record(syscall.SIGTSTP)
		// A command that has exited cannot report that its descendants have stopped. If none is left, the signal is an
		// old one that this process is late to handle.
		if stopped || c.exited && !c.tree.empty() {
			c.signalParent(syscall.SIGSTOP)
		}
	}
	return inProcessGroup(c.pid)
}

func (c *child) forward(s syscall.Signal) { _ = syscall.Kill(c.pid, s) }

// control does nothing, because job control signals reach the command directly.
func (*child) control(syscall.Signal) {}

func (*child) finish(bool) {}
