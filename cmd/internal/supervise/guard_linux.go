package supervise

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"math"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// guardName is the guard's process name. It omits "holdfast" so that killing processes by that name spares the guard.
const guardName = "lock-guard"

const (
	never = time.Duration(math.MaxInt64)
	// leftoverDelay is how long descendants get to exit by themselves after the command, such as a tee that is writing
	// the last lines of a log.
	leftoverDelay = 200 * time.Millisecond
)

// forwardDelay is how long the guard waits before forwarding a signal that the parent received. If the guard receives
// the same signal in the meantime, it was sent to the process group and the command already has it.
var forwardDelay = 50 * time.Millisecond

func init() {
	if sigaction(syscall.SIGINT, nil) == sigIgnore { // shells ignore both in background jobs, but Go preserves only SIGINT
		signal.Ignore(syscall.SIGQUIT)
	}
	if len(os.Args) > 4 && os.Args[0] == guardName {
		runGuard(os.Args[1], os.Args[2], os.Args[3], os.Args[4:])
	}
	if os.Getpid() == 1 {
		startReaper()
	}
}

// A guard is the state of the guard process, owned by one goroutine. Points in time are readings of the now function.
type guard struct {
	killer
	conn    *os.File
	parent  int  // process ID
	command int  // process ID
	running bool // the command has not been reaped
	status  syscall.WaitStatus
	grace   time.Duration

	deadline       time.Duration // when the lock can no longer be trusted
	termAt, killAt time.Duration // when to send SIGTERM and SIGKILL to all descendants
	deliveredAt    map[syscall.Signal]time.Duration
}

// runGuard is the main function of the guard process. It does not return.
func runGuard(socket, grace, path string, args []string) {
	runtime.LockOSThread() // Pdeathsig fires when the thread that started the command exits
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, notIgnored(append(forwardedSignals, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)...)...)
	fd, _ := strconv.Atoi(socket)
	syscall.CloseOnExec(fd)
	_ = os.WriteFile("/proc/self/comm", []byte(guardName), 0)
	g := &guard{
		conn: os.NewFile(uintptr(fd), "parent"), parent: os.Getppid(),
		deadline: never, termAt: never, killAt: never, deliveredAt: map[syscall.Signal]time.Duration{},
	}
	g.grace, _ = time.ParseDuration(grace)
	g.notify = func(event, text string) { _, _ = fmt.Fprintln(g.conn, event, text) }
	if err := g.start(path, args); err != nil {
		g.notify(describeExecError(path, err))
		os.Exit(1)
	}
	g.loop(signals)
	g.notify("exited", strconv.Itoa(int(g.status)))
	os.Exit(0)
}

// start starts the command in the parent's process group and then joins that group. This order ensures that any group
// signal the guard receives has also reached the command.
func (g *guard) start(path string, args []string) error {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return err
	}
	group, err := syscall.Getpgid(g.parent)
	if err != nil {
		return err
	}
	attr := &syscall.ProcAttr{
		Env: os.Environ(), Files: []uintptr{0, 1, 2},
		Sys: &syscall.SysProcAttr{Setpgid: group != 0, Pgid: group, Pdeathsig: syscall.SIGKILL},
	}
	g.command, err = syscall.ForkExec(path, args, attr)
	if errors.Is(err, syscall.ENOEXEC) { // like a shell, accept a script without a #! line
		g.command, err = syscall.ForkExec("/bin/sh", append([]string{"sh", path}, args[1:]...), attr)
	}
	g.running = err == nil
	if g.running && group != 0 {
		_ = syscall.Setpgid(0, group)
	}
	return err
}

// describeExecError returns the exit status and message for a failed exec. ENOENT for a file that exists means that its
// interpreter is missing, often because the #! line ends in a carriage return.
func describeExecError(path string, err error) (status, text string) {
	if !errors.Is(err, syscall.ENOENT) {
		return "126", path + ": cannot execute: " + err.Error()
	}
	interpreter := "dynamic loader"
	if f, err := os.Open(path); err == nil {
		line, _ := bufio.NewReader(f).ReadSlice('\n')
		if name, ok := bytes.CutPrefix(line, []byte("#!")); ok {
			interpreter = fmt.Sprintf("interpreter %q", bytes.Trim(name, " \t\n"))
		}
	}
	return "127", path + ": its " + interpreter + " does not exist"
}

func (g *guard) loop(signals <-chan os.Signal) {
	changes, requests, relayed := make(chan syscall.WaitStatus), make(chan string), make(chan syscall.Signal)
	go g.reap(changes)
	go func() {
		for lines := bufio.NewScanner(g.conn); lines.Scan(); {
			requests <- lines.Text()
		}
		close(requests)
	}()
	for {
		select {
		case status, ok := <-changes:
			if !ok {
				return
			}
			g.handleStatus(status)
		case request, ok := <-requests:
			verb, number, _ := strings.Cut(request, " ")
			n, _ := strconv.ParseInt(number, 10, 64)
			switch {
			case !ok: // the parent has died
				requests, g.killAt = nil, 0
			case verb == "signal":
				time.AfterFunc(forwardDelay, func() { relayed <- syscall.Signal(n) })
			case verb == "deadline":
				g.extend(time.Duration(n))
			case g.killAt == never: // "terminate"
				g.termAt = 0
			}
		case s := <-signals:
			if n, _ := s.(syscall.Signal); g.sharesProcessGroup() {
				g.deliveredAt[n] = now()
			}
		case s := <-relayed:
			if g.running && now()-g.deliveredAt[s] > 10*forwardDelay { // allow for a slow parent
				g.deliveredAt[s] = now()
				_ = syscall.Kill(g.command, s)
			}
		case <-time.After(g.nextWakeup()):
		}
		g.enforceDeadlines()
	}
}

// sharesProcessGroup reports whether the command is in the guard's process group.
func (g *guard) sharesProcessGroup() bool {
	group, err := syscall.Getpgid(g.command)
	return err == nil && group == syscall.Getpgrp()
}

// reap reaps all children, sends the command's status changes, and closes the channel when no children remain. Orphans
// are reparented to the guard before their parent can be reaped, so at that point all descendants have exited.
func (g *guard) reap(changes chan<- syscall.WaitStatus) {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WUNTRACED|syscall.WCONTINUED, nil)
		if errors.Is(err, syscall.ECHILD) {
			close(changes)
			return
		}
		if pid == g.command {
			changes <- status
		}
	}
}

// handleStatus records the command's exit. It also stops and continues the parent along with the command, so that the
// shell's job control sees them as one job.
func (g *guard) handleStatus(status syscall.WaitStatus) {
	s := syscall.SIGCONT
	switch {
	case status.Stopped():
		if s = syscall.SIGSTOP; status.StopSignal() == s { // aimed at the command alone, unlike Ctrl-Z
			return
		}
	case !status.Continued():
		g.status, g.running = status, false
		g.termAt = min(g.termAt, now()+leftoverDelay)
	}
	if os.Getppid() == g.parent {
		_ = syscall.Kill(g.parent, s)
	}
}

func (g *guard) extend(deadline time.Duration) {
	g.deadline = deadline
	if g.running && g.killAt == never {
		g.termAt = deadline - min(g.grace, (deadline-now())*3/10)
	}
}

// enforceDeadlines sends any SIGTERM or SIGKILL that is due.
func (g *guard) enforceDeadlines() {
	t := now()
	if t >= g.termAt {
		if g.running && g.termAt > 0 {
			g.notify("expired", "")
		}
		g.termAt, g.killAt = never, min(g.killAt, t+g.grace)
		names := signalAll(descendants(), syscall.SIGTERM, syscall.SIGCONT)
		if !g.running && names != "" {
			g.notify("leftover", "terminating leftover processes: "+names)
		}
	}
	if t >= min(g.killAt, g.deadline) {
		g.sweep()
	}
}

// nextWakeup returns how long the guard can sleep before it must call enforceDeadlines.
func (g *guard) nextWakeup() time.Duration {
	wait := max(min(g.termAt, g.killAt, g.deadline)-now(), g.sweepInterval())
	if g.deadline != never { // timers do not advance while the machine is suspended
		wait = min(wait, 250*time.Millisecond)
	}
	return wait
}
