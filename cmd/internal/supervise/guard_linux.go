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

// guardName is the guard's name. It does not contain ours, so that a signal by that name does not reach the guard.
const guardName = "lock-guard"

const (
	never = time.Duration(math.MaxInt64)
	// What the command leaves behind may end by itself for so long, such as a tee that writes the last lines of a log.
	leftoverDelay = 200 * time.Millisecond
)

// forwardDelay is how long the guard waits when the parent got a signal. One to the process group reaches the guard and
// the command almost at once, too; if none came, the guard sends it to the command.
var forwardDelay = 50 * time.Millisecond

func init() {
	if sigaction(syscall.SIGINT, nil) == sigIgnore { // a shell ignores both for a background job, and Go keeps only one so
		signal.Ignore(syscall.SIGQUIT)
	}
	if len(os.Args) > 4 && os.Args[0] == guardName {
		runGuard(os.Args[1], os.Args[2], os.Args[3], os.Args[4:])
	}
	if os.Getpid() == 1 {
		startReaper()
	}
}

// A guard is the state of the guard process. One goroutine owns it. All times are by now.
type guard struct {
	killer
	conn    *os.File
	parent  int  // who started the guard
	command int  // the pid
	running bool // the command was not reaped
	status  syscall.WaitStatus
	grace   time.Duration

	deadline       time.Duration // until when the lock may be trusted
	termAt, killAt time.Duration // when to send TERM and KILL to all
	deliveredAt    map[syscall.Signal]time.Duration
}

// serve is the life of the guard process. It does not return.
func runGuard(socket, grace, path string, args []string) {
	runtime.LockOSThread() // the command is killed when the thread that started it ends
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
	g.notify("ended", strconv.Itoa(int(g.status)))
	os.Exit(0)
}

// start starts the command in the parent's process group, and then joins that too. So what comes to the guard by the
// group has come to the command.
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
	if errors.Is(err, syscall.ENOEXEC) { // a script without a first line, as a shell treats it
		g.command, err = syscall.ForkExec("/bin/sh", append([]string{"sh", path}, args[1:]...), attr)
	}
	g.running = err == nil
	if g.running && group != 0 {
		_ = syscall.Setpgid(0, group)
	}
	return err
}

// explain says why a program was not started, as an exit status and a text. One that is there but "does not exist" has
// an interpreter that does not, often because of a carriage return at the end of its first line.
func describeExecError(path string, err error) (status, text string) {
	if !errors.Is(err, syscall.ENOENT) {
		return "126", path + ": cannot be run: " + err.Error()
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
			case !ok: // the parent is dead
				requests, g.killAt = nil, 0
			case verb == "signal":
				time.AfterFunc(forwardDelay, func() { relayed <- syscall.Signal(n) })
			case verb == "until":
				g.extend(time.Duration(n))
			case g.killAt == never: // end
				g.termAt = 0
			}
		case s := <-signals:
			if n, _ := s.(syscall.Signal); g.sharesProcessGroup() {
				g.deliveredAt[n] = now()
			}
		case s := <-relayed:
			if g.running && now()-g.deliveredAt[s] > 10*forwardDelay { // the parent may have been slow to notify
				g.deliveredAt[s] = now()
				_ = syscall.Kill(g.command, s)
			}
		case <-time.After(g.nextWakeup()):
		}
		g.enforceDeadlines()
	}
}

// together tells whether the command gets what is sent to the guard's process group.
func (g *guard) sharesProcessGroup() bool {
	group, err := syscall.Getpgid(g.command)
	return err == nil && group == syscall.Getpgrp()
}

// reap reports the changes of the command, and reaps all children. Orphans become the guard's children before their
// parent can be reaped, so when none is left, all descendants are dead.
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

// changed keeps the parent in step with the command, so that the shell sees the whole job stop and go on.
func (g *guard) handleStatus(status syscall.WaitStatus) {
	s := syscall.SIGCONT
	switch {
	case status.Stopped():
		if s = syscall.SIGSTOP; status.StopSignal() == s { // not by ^Z, but by somebody who meant the command alone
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

// act does what is due.
func (g *guard) enforceDeadlines() {
	t := now()
	if t >= g.termAt {
		if g.running && g.termAt > 0 {
			g.notify("expired", "")
		}
		g.termAt, g.killAt = never, min(g.killAt, t+g.grace)
		names := signalAll(descendants(), syscall.SIGTERM, syscall.SIGCONT)
		if !g.running && names != "" {
			g.notify("left", "ending what the command left behind: "+names)
		}
	}
	if t >= min(g.killAt, g.deadline) {
		g.sweep()
	}
}

// next is how long nothing is due.
func (g *guard) nextWakeup() time.Duration {
	wait := max(min(g.termAt, g.killAt, g.deadline)-now(), g.sweepInterval())
	if g.deadline != never { // timers stand still while the machine is suspended
		wait = min(wait, 250*time.Millisecond)
	}
	return wait
}
