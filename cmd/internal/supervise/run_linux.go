package supervise

// This package must not import os/exec: Go initializes packages in the request of their paths when their imports are
// done, and the guard would start only after all the stores' clients were set up.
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

// Check finds mistakes before the lock is asked for. It returns an *Error if the program cannot be run, or if /proc,
// which the guard needs, is not usable. A name without a slash is looked up in PATH.
func Check(name string) error {
	_, err := lookPath(name)
	return err
}

// find returns the path of a program.
func lookPath(name string) (string, error) {
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) {
		return "", &Error{70, "/proc is not mounted, or belongs to another pid namespace: " +
			"without it, what the command starts could not be ended"}
	}
	paths := []string{name}
	if !strings.Contains(name, "/") {
		paths = nil
		for dir := range strings.SplitSeq(cmp.Or(os.Getenv("PATH"), "/usr/bin:/bin"), ":") {
			paths = append(paths, cmp.Or(dir, ".")+"/"+name)
		}
	}
	result := &Error{127, name + ": command not found"}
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
		result = &Error{126, path + ": cannot be run: " + err.Error()}
	}
	return "", result
}

// A Run is a command that was started. Extend and Terminate may be called from any goroutine, also after Wait.
type Run struct {
	Command
	pid     int      // of the guard
	guard   *os.File // a socket, with a line for each message
	signals chan os.Signal
}

// Start starts the command. From now to the end of Wait, HUP, INT, QUIT, TERM, USR1 and USR2 do not end this process.
// The command gets them by the process group; one that came to this process alone is forwardedSignals on 50 ms later, unless the
// command got the same signal within the last half second. In its first milliseconds it may get one twice. An error is
// an *Error.
func Start(c Command) (*Run, error) {
	path, err := lookPath(c.Args[0])
	if err != nil {
		return nil, err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, &Error{70, "the guard process cannot be started: " + err.Error()}
	}
	r := &Run{Command: c, guard: os.NewFile(uintptr(pair[0]), "guard"), signals: make(chan os.Signal, 16)}
	// TSTP is caught since the guard stops us when the command has stopped, and PIPE since a message to nobody must not
	// end us.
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
		return nil, &Error{70, "the guard process cannot be started: " + err.Error()}
	}
	return r, nil
}

func (r *Run) startGuard(path string, socket int) error {
	startReaper()
	// What the guard leaves behind if it is killed becomes our child.
	err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
	// Descriptors are inherited by their numbers, so that those which the command knows of do not change.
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
		// No ^C may end the guard before it catches signals. Group 0 is one of another pid namespace: there is no way back.
		Sys: &syscall.SysProcAttr{Setpgid: syscall.Getpgrp() != 0},
	})
	return err
}

// send sends a line. An error means that the guard is gone, which Wait finds.
func (r *Run) send(request string, n int64) { _, _ = fmt.Fprintln(r.guard, request, n) }

// Extend tells for how long from now the lock may be trusted. When that time has run out, all are killed. Before
// that they get TERM, earlier by the grace but at most by 0.3 of d; no later Extend undoes that. Without any call, as
// for a file lock, the command may run for ever.
func (r *Run) Extend(d time.Duration) { r.send("until", int64(now()+d)) }

// Terminate ends the command and all its descendants: TERM now, KILL after the grace, or earlier when the time given to
// Extend runs out. It does not wait. It is for a lock that was lost, and for a limit of time.
func (r *Run) Terminate() { r.send("end", 0) }

// Wait waits until the command and all its descendants are dead and reaped. It must be called once.
func (r *Run) Wait() Result {
	defer r.close()
	notify := r.Notify
	if notify == nil {
		notify = func(string, string) {}
	}
	result := Result{Status: syscall.WaitStatus(syscall.SIGKILL)}
	ended := false
	for lines := bufio.NewScanner(r.guard); lines.Scan(); {
		switch event, text, _ := strings.Cut(lines.Text(), " "); event {
		case "expired":
			result.Expired = true
		case "126", "127":
			status, _ := strconv.Atoi(event)
			result.Err, ended = &Error{status, text}, true
		case "ended":
			status, _ := strconv.Atoi(text)
			result.Status, ended = syscall.WaitStatus(status), true
		default:
			notify(event, text)
		}
	}
	// The guard has closed the socket, but maybe not yet the descriptors of the lock.
	for err := error(unix.EINTR); errors.Is(err, unix.EINTR); {
		err = unix.Waitid(unix.P_PID, r.pid, nil, unix.WEXITED|unix.WNOWAIT, nil)
	}
	if !ended { // all children are killed, also those from before Start, if there were any
		notify("guard", "the guard process was killed: killing the command")
		for k := (killer{notify: notify}); !childless(); <-time.After(k.sweepInterval()) {
			k.sweep()
		}
	}
	return result
}

// childless tells whether this process has no children, and so no descendants, as orphans come to it. A look at /proc
// could miss one whose parent ends meanwhile.
func childless() bool {
	err := unix.Waitid(unix.P_ALL, 0, nil, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
	return errors.Is(err, unix.ECHILD)
}

func (r *Run) close() {
	signal.Stop(r.signals)
	close(r.signals)
	_ = r.guard.Close()
}

// reap reaps all children of this process from now on, also orphans, which come to process 1 and to subreapers.
var startReaper = sync.OnceFunc(func() {
	changes := make(chan os.Signal, 1)
	signal.Notify(changes, syscall.SIGCHLD)
	go func() {
		for ; ; <-changes { // some may have ended before
			for pid := 1; pid > 0; {
				pid, _ = syscall.Wait4(-1, nil, syscall.WNOHANG, nil)
			}
		}
	}()
})

// Exit ends this process as the command ended: with the same status, or by the same signal, so that ^C ends a shell
// script around us too. It does not print Err.
func (r Result) Exit() {
	if r.Err == nil && r.Status.Signaled() && os.Getpid() != 1 { // process 1 cannot kill itself
		_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // the command's core file is enough
		sigaction(r.Status.Signal(), new([4]uint64))
		_ = syscall.Kill(os.Getpid(), r.Status.Signal())
		<-time.After(time.Second) // unless our caller has blocked the signal, we are dead by now
	}
	os.Exit(r.Code())
}
