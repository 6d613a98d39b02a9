//go:build unix && (!linux || portable)

package supervise

import (
	"errors"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// jobControlSignals are passed from the guard's parent to the command's process group without delay.
var jobControlSignals = []syscall.Signal{syscall.SIGTSTP, syscall.SIGCONT, syscall.SIGWINCH}

// scanInterval is how often the guard looks for descendants that have left its process group.
const scanInterval = time.Second

// A tree consists of the process group that the guard leads, the children of any member, and the groups that any member
// leads. A process escapes only if it leaves its group and loses its parent before a scan has seen it.
type tree struct {
	guard int // process ID and process group ID

	mu    sync.Mutex
	known map[int]int64 // start times of the members found by the last scan, by process ID
}

func (t *tree) startGuard(inherit []uintptr, args []string, attr *syscall.ProcAttr) error {
	executable, err := os.Executable()
	if err != nil {
		return err
	}
	attr.Sys = &syscall.SysProcAttr{Setpgid: true}
	t.guard, err = forkGuard(executable, inherit, args, attr)
	return err
}

// waitForGuard also takes back the terminal from a guard that was killed.
func (t *tree) waitForGuard() {
	moveTerminal(t.guard, syscall.Getpgrp())
	waitForChange(t.guard, 0)
}

func waitForChange(pid, options int) (status syscall.WaitStatus) {
	for err := error(syscall.EINTR); errors.Is(err, syscall.EINTR); {
		_, err = syscall.Wait4(pid, &status, options, nil)
	}
	return status
}

// members returns the tree's live processes, other than the guard.
func (t *tree) members() (found []process) {
	t.mu.Lock()
	defer t.mu.Unlock()
	dependents := map[int][]process{}
	var queue []process
	for _, p := range processTable() {
		dependents[p.parent] = append(dependents[p.parent], p)
		dependents[p.group] = append(dependents[p.group], p)
		if started, ok := t.known[p.pid]; ok && started == p.started {
			queue = append(queue, p)
		}
	}
	t.known = map[int]int64{}
	for queue = append(queue, dependents[t.guard]...); len(queue) > 0; queue = queue[1:] {
		p := queue[0]
		if _, seen := t.known[p.pid]; seen || p.pid == t.guard {
			continue
		}
		t.known[p.pid] = p.started
		queue = append(queue, dependents[p.pid]...)
		if !p.zombie {
			found = append(found, p)
		}
	}
	return found
}

// empty scans twice, because a scan can miss the child of a process that forks and exits during it.
func (t *tree) empty() bool { return len(t.members())+len(t.members()) == 0 }

func (*tree) close() {}

// A child is the guard's command. It runs in the guard's process group, and the guard makes that group and its
// parent's behave as one job: it moves the terminal between them and relays the terminal's signals in both directions.
type child struct {
	tree                tree
	pid                 int
	parent, parentGroup int
	stops               stopDetector
	exited              bool

	interactive bool                    // the command gets the terminal without asking for it
	sent        map[syscall.Signal]bool // signals that the guard has sent to its own group but not yet received
}

// start keeps the signals that have arrived. The terminal may have sent a Ctrl-C to the guard's group alone, and then
// only the guard can pass it on.
func (c *child) start(path string, args []string, _ []uintptr, _ chan os.Signal) (failure *Error) {
	c.tree.guard, c.parent, c.sent = os.Getpid(), os.Getppid(), map[syscall.Signal]bool{}
	var err error
	if c.parentGroup, err = syscall.Getpgid(c.parent); err != nil {
		return cannotExecute(path, err)
	}
	// In a pipeline, leave the terminal to the other programs, such as a pager, until the command needs it.
	c.interactive = isControllingTerminal(syscall.Stdin) && isControllingTerminal(syscall.Stdout)
	c.pid, failure = forkCommand(path, args, &syscall.SysProcAttr{
		Foreground: c.interactive && foregroundGroup() == c.parentGroup, Ctty: syscall.Stdin, Pgid: c.tree.guard,
	})
	return failure
}

// wait sends the command's status changes, and closes the channel when the tree is empty.
func (c *child) wait(changes chan<- syscall.WaitStatus) {
	go func() {
		for range time.Tick(scanInterval) {
			c.tree.members()
		}
	}()
	for exited := false; !exited; {
		status := waitForChange(c.pid, syscall.WUNTRACED)
		exited = status.Exited() || status.Signaled()
		changes <- status
	}
	// Descendants can run for hours, and each check reads the whole process table.
	for delay := 20 * time.Millisecond; !c.tree.empty(); delay = min(delay*5/4, scanInterval/4) {
		<-time.After(delay)
	}
	close(changes)
}

// handleStatus reports whether the command has exited. If the terminal has stopped it, the parent's group stops too.
func (c *child) handleStatus(status syscall.WaitStatus) (result Result, exited bool) {
	switch s := status.StopSignal(); {
	case status.Exited() || status.Signaled():
		c.exited = true
		c.signalParent(syscall.SIGCONT)
		return resultOf(status), true
	case s == syscall.SIGTSTP:
		c.suspendParentGroup()
	case s != syscall.SIGTTIN && s != syscall.SIGTTOU: // on macOS, StopSignal does not report SIGSTOP
		if c.stops.record(syscall.SIGSTOP) {
			c.suspendParentGroup()
		}
	case moveTerminal(c.parentGroup, c.tree.guard):
		c.signalGroup(syscall.SIGCONT)
	default:
		c.signalParentGroup(s)
	}
	return Result{}, false
}

// suspendParentGroup completes a Ctrl-Z.
func (c *child) suspendParentGroup() {
	if session, _ := unix.Getsid(0); session == c.parentGroup { // there is no shell to resume the job
		c.signalGroup(syscall.SIGCONT)
		return
	}
	if moveTerminal(c.tree.guard, c.parentGroup) {
		for _, p := range processTable() {
			if p.group == c.parentGroup && p.pid != c.parent { // the parent would send the signal back
				_ = syscall.Kill(p.pid, syscall.SIGTSTP)
			}
		}
	}
	c.signalParent(syscall.SIGSTOP)
}

// observe reports whether a signal that the guard received has also reached the command. If it came from the keyboard,
// the parent's group receives it too, so that Ctrl-C aborts an enclosing script.
func (c *child) observe(s syscall.Signal) bool {
	if isKeyboardSignal(s) && !c.sent[s] && foregroundGroup() == c.tree.guard {
		c.signalParentGroup(s)
	}
	if s == syscall.SIGTSTP {
		stopped := c.stops.record(s)
		if stopped || c.exited { // a command that has exited cannot report that Ctrl-Z stopped its descendants
			c.suspendParentGroup()
		}
	}
	delete(c.sent, s)
	return inProcessGroup(c.pid)
}

// forward cannot tell whether s was sent to the parent or to its group. It assumes the latter for keyboard signals.
func (c *child) forward(s syscall.Signal) {
	if isKeyboardSignal(s) && inProcessGroup(c.pid) {
		c.signalGroup(s)
	} else {
		_ = syscall.Kill(c.pid, s)
	}
}

func (c *child) control(s syscall.Signal) {
	if s == syscall.SIGCONT && c.interactive {
		moveTerminal(c.parentGroup, c.tree.guard)
	}
	c.signalGroup(s)
}

func (c *child) signalGroup(s syscall.Signal) {
	c.sent[s] = true
	_ = syscall.Kill(-c.tree.guard, s)
}

func (c *child) signalParentGroup(s syscall.Signal) {
	if os.Getppid() == c.parent && c.parentGroup > 1 { // -1 would mean every process
		_ = syscall.Kill(-c.parentGroup, s)
	}
}

// finish returns the terminal. Unless the descendants are to be left running, it then kills the whole group, including
// the guard and any process that the scans missed.
func (c *child) finish(leaveDescendants bool) {
	moveTerminal(c.tree.guard, c.parentGroup)
	if !leaveDescendants {
		c.signalGroup(syscall.SIGKILL)
	}
}
