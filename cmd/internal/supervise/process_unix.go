//go:build unix

package supervise

// On Unix, this package must not import os/exec. Go initializes a package after its imports and otherwise in path
// order, so that import would delay the guard until every store's client library had been initialized.
import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

var (
	// forwardedSignals are passed on to the command if only the guard's parent received them.
	forwardedSignals = []syscall.Signal{
		syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2,
	}
	// stopSignals must not stop the guard.
	stopSignals = []syscall.Signal{syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU}
)

func initPlatform() {
	if ignored(syscall.SIGINT) { // shells ignore both in background jobs, but Go preserves only SIGINT
		signal.Ignore(syscall.SIGQUIT)
	}
	if os.Getpid() == 1 {
		startReaper()
	}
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

// lookPath implements Check and returns the program's path.
func lookPath(args []string) (string, error) {
	if err := checkProcessTable(); err != nil {
		return "", &Error{StatusNoGuard, "cannot track the command's descendants: " + err.Error()}
	}
	name := args[0]
	if !strings.Contains(name, "/") {
		return searchPath(name)
	}
	info, err := os.Stat(name)
	switch {
	case errors.Is(err, syscall.ENOENT), errors.Is(err, syscall.ENOTDIR):
		return "", &Error{StatusNotFound, name + ": command not found"}
	case err != nil:
		return "", cannotExecute(name, err)
	case info.IsDir():
		return "", cannotExecute(name, syscall.EISDIR)
	}
	if err := syscall.Access(name, unix.X_OK); err != nil {
		return "", cannotExecute(name, err)
	}
	return name, nil
}

// searchPath returns the first executable file with the given name in the directories of PATH. As bash does, it skips
// the directories that it cannot search, which are common after su.
func searchPath(name string) (string, error) {
	failure := &Error{StatusNotFound, name + ": command not found"}
	for dir := range strings.SplitSeq(cmp.Or(os.Getenv("PATH"), "/usr/bin:/bin"), ":") {
		path := cmp.Or(dir, ".") + "/" + name
		info, err := os.Stat(path)
		if err != nil || info.IsDir() {
			continue
		}
		err = syscall.Access(path, unix.X_OK)
		if err == nil {
			return path, nil
		}
		failure = cannotExecute(path, err)
	}
	return "", failure
}

// Exec replaces this process with an unsupervised command. It returns only on failure, with an [*Error].
func Exec(args []string) error {
	path, err := lookPath(args)
	if err != nil {
		return err
	}
	return execute(path, args, func(path string, args []string) error { return syscall.Exec(path, args, os.Environ()) })
}

// forkCommand starts the command as a child of the guard.
func forkCommand(path string, args []string, sys *syscall.SysProcAttr) (pid int, failure *Error) {
	failure = execute(path, args, func(path string, args []string) (err error) {
		pid, err = syscall.ForkExec(path, args, &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: sys})
		return err
	})
	return pid, failure
}

// execute calls start. Like a shell, it accepts a script without a #! line.
func execute(path string, args []string, start func(path string, args []string) error) *Error {
	err := start(path, args)
	if errors.Is(err, syscall.ENOEXEC) {
		err = start("/bin/sh", append([]string{"sh", path}, args[1:]...))
	}
	if err != nil {
		return describeExecError(path, err)
	}
	return nil
}

// describeExecError returns the exit status and message for a failed exec. ENOENT for a file that exists means that its
// interpreter is missing, often because the #! line ends in a carriage return.
func describeExecError(path string, err error) *Error {
	if !errors.Is(err, syscall.ENOENT) {
		return cannotExecute(path, err)
	}
	interpreter := "dynamic loader"
	if f, err := os.Open(path); err == nil {
		line, _ := bufio.NewReader(f).ReadSlice('\n')
		if name, ok := bytes.CutPrefix(line, []byte("#!")); ok {
			interpreter = fmt.Sprintf("interpreter %q", bytes.Trim(name, " \t\n"))
		}
	}
	return &Error{StatusNotFound, path + ": its " + interpreter + " does not exist"}
}

// forkGuard starts the guard, which inherits the descriptors in place. Renumbering them could overwrite ones that the
// command expects.
func forkGuard(executable string, inherit []uintptr, args []string, attr *syscall.ProcAttr) (pid int, err error) {
	for _, fd := range inherit {
		if _, err := unix.FcntlInt(fd, unix.F_SETFD, 0); err != nil {
			return 0, err
		}
	}
	return syscall.ForkExec(executable, guardArgs(inherit, args), attr)
}

// openPipe opens a pipe that the guard has inherited and the command must not.
func openPipe(fd uintptr) *os.File {
	syscall.CloseOnExec(int(fd))
	return os.NewFile(fd, "pipe")
}

// withhold keeps the command from inheriting descriptors that the guard has inherited.
func withhold(descriptors []uintptr) {
	for _, fd := range descriptors {
		syscall.CloseOnExec(int(fd))
	}
}

func resultOf(status syscall.WaitStatus) Result {
	if status.Signaled() {
		return Result{Signal: status.Signal()}
	}
	return Exited(status.ExitStatus())
}

// terminate asks the tree's processes to exit and returns them.
func (t *tree) terminate() []process { return signalAll(t.members(), syscall.SIGTERM, syscall.SIGCONT) }

// kill kills the tree's processes and returns them.
func (t *tree) kill() []process { return signalAll(t.members(), syscall.SIGKILL) }

// inSession returns the tree's live processes that have not detached from the caller's session, as a daemon does.
func (t *tree) inSession() (found []process) {
	own, _ := unix.Getsid(0)
	for _, p := range t.members() {
		if session, err := unix.Getsid(p.pid); err == nil && session == own && !p.zombie {
			found = append(found, p)
		}
	}
	return found
}

func signalAll(all []process, signals ...syscall.Signal) []process {
	for _, p := range all {
		for _, s := range signals {
			_ = syscall.Kill(p.pid, s)
		}
	}
	return all
}

// inProcessGroup reports whether a process is in the caller's process group.
func inProcessGroup(pid int) bool {
	group, err := syscall.Getpgid(pid)
	return err == nil && group == syscall.Getpgrp()
}

// signalParent signals the guard's original parent, unless it has exited.
func (c *child) signalParent(s syscall.Signal) {
	if os.Getppid() == c.parent {
		_ = syscall.Kill(c.parent, s)
	}
}

// raise sends this process a fatal signal. It returns only if the signal is blocked or this process is PID 1.
func raise(s syscall.Signal) {
	if os.Getpid() != 1 {
		_ = syscall.Kill(os.Getpid(), s)
		<-time.After(time.Second)
	}
}

// now reads a clock that is shared by all processes and keeps advancing while the machine is suspended.
func now() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(continuousClock, &t)
	return time.Duration(t.Nano())
}
