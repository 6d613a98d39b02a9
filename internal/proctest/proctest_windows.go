package proctest

import (
	"fmt"
	"os"
	"syscall"
)

var (
	ntdll    = syscall.NewLazyDLL("ntdll.dll")
	kernel32 = syscall.NewLazyDLL("kernel32.dll")
)

// Attr returns the attributes for starting a child in a new process group, which [Terminate] requires.
func Attr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
}

// Pause suspends all threads of p.
func Pause(p *os.Process) error { return call("NtSuspendProcess", p) }

// Resume undoes one call to [Pause].
func Resume(p *os.Process) error { return call("NtResumeProcess", p) }

func call(name string, p *os.Process) error {
	var status uintptr
	err := p.WithHandle(func(handle uintptr) { status, _, _ = ntdll.NewProc(name).Call(handle) })
	if status != 0 {
		return fmt.Errorf("%s: status %#x", name, status)
	}
	return err
}

// Terminate asks p to shut down by sending Ctrl-Break. Both processes must be attached to the same console.
func Terminate(p *os.Process) error {
	ok, _, err := kernel32.NewProc("GenerateConsoleCtrlEvent").Call(syscall.CTRL_BREAK_EVENT, uintptr(p.Pid))
	if ok == 0 {
		return fmt.Errorf("send Ctrl-Break: %w", err)
	}
	return nil
}
