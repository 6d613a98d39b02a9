package supervise

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
	"unicode"

	"golang.org/x/sys/windows"
)

var (
	// Go reports Ctrl-C and Ctrl-Break as SIGINT, and a closed console, logoff or shutdown as SIGTERM.
	forwardedSignals = []syscall.Signal{syscall.SIGINT, syscall.SIGTERM}

	stopSignals, jobControlSignals []syscall.Signal
)

func initPlatform() {}

func ignored(syscall.Signal) bool { return false }

// now reads a clock that is shared by all processes and keeps advancing while the machine is suspended.
func now() time.Duration { return windows.DurationSinceBoot() }

// lookPath implements Check and returns the program's absolute path.
func lookPath(args []string) (string, error) {
	path, err := exec.LookPath(args[0])
	if err == nil {
		path, err = filepath.Abs(path) // also drops trailing dots and spaces, which could disguise a batch file
	}
	switch {
	case errors.Is(err, exec.ErrDot):
		return "", &Error{StatusNotFound, args[0] + `: command not found in PATH; use .\` + args[0]}
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return "", &Error{StatusNotFound, args[0] + ": command not found"}
	case err == nil && isBatchFile(path):
		_, err = batchCommandLine(path, args[1:])
	}
	if err != nil {
		return "", cannotExecute(args[0], err)
	}
	return path, nil
}

func isBatchFile(path string) bool {
	extension := strings.ToLower(filepath.Ext(path))
	return extension == ".bat" || extension == ".cmd"
}

// batchCommandLine returns the command line that makes cmd.exe run a batch file. The usual quoting rules do not apply
// to cmd.exe, and would let an argument such as a&b run a second command.
func batchCommandLine(path string, args []string) (string, error) {
	words := append([]string{path}, args...)
	for i, word := range words {
		if strings.ContainsAny(word, "\"%\r\n") {
			return "", fmt.Errorf("cmd.exe would interpret the quote, percent sign or line break in %q; "+
				"pass the value in an environment variable", word)
		}
		if word == "" || strings.ContainsAny(word, "&|<>()^,;=!") || strings.ContainsFunc(word, unicode.IsSpace) {
			words[i] = `"` + word + `"`
		}
	}
	return `cmd.exe /d /v:off /s /c "` + strings.Join(words, " ") + `"`, nil
}

// startCommand starts a program or batch file with this process's environment and standard handles.
func startCommand(path string, args []string, inherit []uintptr, flags uint32) (windows.Handle, error) {
	attr := &syscall.ProcAttr{
		Env: os.Environ(), Files: []uintptr{os.Stdin.Fd(), os.Stdout.Fd(), os.Stderr.Fd()},
		Sys: &syscall.SysProcAttr{CreationFlags: flags},
	}
	if isBatchFile(path) {
		system, err := windows.GetSystemDirectory()
		if err != nil {
			return 0, err
		}
		if attr.Sys.CmdLine, err = batchCommandLine(path, args[1:]); err != nil {
			return 0, err
		}
		path = filepath.Join(system, "cmd.exe")
	}
	return startProcess(path, args, inherit, attr)
}

// startProcess starts a process that inherits only its standard handles and the given ones.
func startProcess(path string, args []string, inherit []uintptr, attr *syscall.ProcAttr) (windows.Handle, error) {
	for _, fd := range inherit {
		handle := syscall.Handle(fd)
		if err := syscall.SetHandleInformation(handle, syscall.HANDLE_FLAG_INHERIT, syscall.HANDLE_FLAG_INHERIT); err != nil {
			return 0, err
		}
		attr.Sys.AdditionalInheritedHandles = append(attr.Sys.AdditionalInheritedHandles, handle)
	}
	_, handle, err := syscall.StartProcess(path, args, attr)
	return windows.Handle(handle), err
}

// waitForExit waits for a process and closes its handle.
func waitForExit(handle windows.Handle) (status syscall.WaitStatus) {
	_, _ = windows.WaitForSingleObject(handle, windows.INFINITE)
	_ = windows.GetExitCodeProcess(handle, &status.ExitCode)
	_ = windows.CloseHandle(handle)
	return status
}

// Exec runs an unsupervised command and exits with its status, since Windows cannot replace a process. It returns only
// on failure, with an [*Error].
func Exec(args []string) error {
	path, err := lookPath(args)
	if err != nil {
		return err
	}
	handle, err := startCommand(path, args, nil, 0)
	if err == nil {
		os.Exit(waitForExit(handle).ExitStatus())
	}
	return cannotExecute(path, err)
}

func openPipe(fd uintptr) *os.File { return os.NewFile(fd, "pipe") }

// dieBy exits with the status that Windows uses for Ctrl-C. Other signals have no equivalent.
func dieBy(s syscall.Signal) {
	if s == syscall.SIGINT {
		windows.ExitProcess(uint32(windows.STATUS_CONTROL_C_EXIT))
	}
}
