package supervise

// This package must not import os/exec. Go initializes a package after its imports and otherwise in path order, so that
// import would delay the guard until every store's client library had been initialized.
import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Check returns an [*Error] if the named program cannot be executed or if /proc, which the guard needs, is unusable.
// Call it before acquiring the lock. A name without a slash is looked up in PATH.
func Check(name string) error {
	_, err := lookPath(name)
	return err
}

// lookPath implements Check and returns the program's path.
func lookPath(name string) (string, error) {
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) {
		return "", &Error{StatusNoGuard, "/proc is not mounted or belongs to another PID namespace; " +
			"it is needed to find the command's descendants"}
	}
	paths := []string{name}
	if !strings.Contains(name, "/") {
		paths = nil
		for dir := range strings.SplitSeq(cmp.Or(os.Getenv("PATH"), "/usr/bin:/bin"), ":") {
			paths = append(paths, cmp.Or(dir, ".")+"/"+name)
		}
	}
	result := &Error{StatusNotFound, name + ": command not found"}
	for _, path := range paths {
		info, err := os.Stat(path)
		if err == nil {
			err = syscall.Access(path, 1)
		}
		switch {
		case err == nil && !info.IsDir():
			return path, nil
		case err == nil:
			err = syscall.EISDIR
		case errors.Is(err, syscall.ENOENT), errors.Is(err, syscall.ENOTDIR):
			continue
		}
		result = &Error{StatusNotExecutable, path + ": cannot execute: " + err.Error()}
	}
	return "", result
}

// A Run is a started command. Extend and Terminate may be called from any goroutine, even after Wait.
type Run struct {
	Command
	pid     int      // the guard's process ID
	guard   *os.File // a socket that carries one message per line
	signals chan os.Signal
}

// Start starts the command or returns an [*Error]. Until Wait returns, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1 and
// SIGUSR2 do not terminate this process. A signal sent to the process group reaches the command directly. One sent only
// to this process is forwarded after 50 ms, unless the command received the same signal within the last half second.
// During its first few milliseconds, the command may receive a signal twice.
func Start(c Command) (*Run, error) {
	path, err := lookPath(c.Args[0])
	if err != nil {
		return nil, err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, &Error{StatusNoGuard, "cannot start the guard process: " + err.Error()}
	}
	r := &Run{Command: c, guard: os.NewFile(uintptr(pair[0]), "guard"), signals: make(chan os.Signal, 16)}
	// Catch SIGTSTP because the guard stops this process once the command has stopped, and SIGPIPE because writing to a
	// closed pipe must not be fatal.
	signal.Notify(r.signals, notIgnored(append(forwardedSignals, syscall.SIGTSTP, syscall.SIGPIPE)...)...)
	go func() {
		for s := range r.signals {
			if n, _ := s.(syscall.Signal); slices.Contains(forwardedSignals, n) {
				r.send("signal", int64(n))
			}
		}
	}()
	err = r.startGuard(path, pair[1])
	_ = unix.Close(pair[1])
	if err != nil {
		r.close()
		return nil, &Error{StatusNoGuard, "cannot start the guard process: " + err.Error()}
	}
	return r, nil
}

func (r *Run) startGuard(path string, socket int) error {
	startReaper()
	// Adopt the guard's descendants if it is killed.
	err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
	// Let the guard inherit the descriptors in place. Renumbering them could overwrite ones that the command expects.
	inherit := []int{socket}
	for _, f := range r.Files {
		inherit = append(inherit, int(f.Fd()))
	}
	for _, fd := range inherit {
		if err == nil {
			_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0)
		}
	}
	if err != nil {
		return err
	}
	args := append([]string{guardName, strconv.Itoa(socket), r.Grace.String(), path}, r.Args...)
	env := slices.DeleteFunc(os.Environ(), func(old string) bool {
		name, _, _ := strings.Cut(old, "=")
		return slices.ContainsFunc(r.Env, func(v string) bool { return strings.HasPrefix(v, name+"=") })
	})
	r.pid, err = syscall.ForkExec("/proc/self/exe", args, &syscall.ProcAttr{
		Env:   append(env, r.Env...),
		Files: []uintptr{0, 1, 2},
		// A separate process group shields the guard from Ctrl-C until it handles signals. Group 0 belongs to another
		// PID namespace and could not be rejoined.
		Sys: &syscall.SysProcAttr{Setpgid: syscall.Getpgrp() != 0},
	})
	return err
}

// send sends a request to the guard. It can fail only if the guard has exited, which Wait detects.
func (r *Run) send(request string, n int64) { _, _ = fmt.Fprintln(r.guard, request, n) }

// Extend sets the lock's deadline to d from now. At the deadline, the command and its descendants receive SIGKILL.
// SIGTERM precedes it by the grace period or 30% of d, whichever is shorter, and after that the termination cannot be
// canceled. If Extend is never called, as with file locks, there is no deadline.
func (r *Run) Extend(d time.Duration) { r.send("deadline", int64(now()+d)) }

// Terminate sends SIGTERM to the command and its descendants, followed by SIGKILL after the grace period or at the
// deadline, whichever comes first. It does not block.
func (r *Run) Terminate() { r.send("terminate", 0) }

// Wait blocks until the command and all of its descendants have exited. It must be called exactly once.
func (r *Run) Wait() Result {
	defer r.close()
	notify := r.Notify
	if notify == nil {
		notify = func(string, string) {}
	}
	result := Result{Status: syscall.WaitStatus(syscall.SIGKILL)}
	exited := false
	for lines := bufio.NewScanner(r.guard); lines.Scan(); {
		switch event, text, _ := strings.Cut(lines.Text(), " "); event {
		case "expired":
			result.Expired = true
		case "126", "127":
			status, _ := strconv.Atoi(event)
			result.Err, exited = &Error{status, text}, true
		case "exited":
			status, _ := strconv.Atoi(text)
			result.Status, exited = syscall.WaitStatus(status), true
		default:
			notify(event, text)
		}
	}
	// The guard has closed the socket but may still have the lock files open.
	for err := error(unix.EINTR); errors.Is(err, unix.EINTR); {
		err = unix.Waitid(unix.P_PID, r.pid, nil, unix.WEXITED|unix.WNOWAIT, nil)
	}
	if !exited { // kill every child, including any that predate Start
		notify("guard", "the guard process was killed; killing the command")
		for k := (killer{notify: notify}); !childless(); <-time.After(k.sweepInterval()) {
			k.sweep()
		}
	}
	return result
}

// childless reports whether this process has no children, which for a subreaper means no descendants. Scanning /proc
// instead could miss a process whose parent exits during the scan.
func childless() bool {
	err := unix.Waitid(unix.P_ALL, 0, nil, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
	return errors.Is(err, unix.ECHILD)
}

func (r *Run) close() {
	signal.Stop(r.signals)
	close(r.signals)
	_ = r.guard.Close()
}

// startReaper starts reaping all children of this process, including the orphans adopted by PID 1 or a subreaper.
var startReaper = sync.OnceFunc(func() {
	changes := make(chan os.Signal, 1)
	signal.Notify(changes, syscall.SIGCHLD)
	go func() {
		for ; ; <-changes { // the first pass collects existing zombies
			for pid := 1; pid > 0; {
				pid, _ = syscall.Wait4(-1, nil, syscall.WNOHANG, nil)
			}
		}
	}()
})

// Exit terminates this process with the command's exit status or signal. Dying by the same signal lets Ctrl-C abort an
// enclosing shell script. Exit does not print Err.
func (r Result) Exit() {
	if r.Err == nil && r.Status.Signaled() && os.Getpid() != 1 { // PID 1 cannot kill itself
		_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // avoid a second core dump
		sigaction(r.Status.Signal(), new([4]uint64))
		_ = syscall.Kill(os.Getpid(), r.Status.Signal())
		<-time.After(time.Second) // elapses only if the signal is blocked
	}
	os.Exit(r.Code())
}
