package supervise

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

var (
	ntResumeProcess       = windows.NewLazySystemDLL("ntdll.dll").NewProc("NtResumeProcess")
	setConsoleCtrlHandler = windows.NewLazySystemDLL("kernel32.dll").NewProc("SetConsoleCtrlHandler")
)

// newJob creates a job object whose processes cannot leave it and are killed when its last handle is closed.
func newJob() (windows.Handle, error) {
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return 0, err
	}
	limits := new(windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION)
	limits.BasicLimitInformation.LimitFlags = windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE
	var pinner runtime.Pinner // the address is passed as an integer
	pinner.Pin(limits)
	defer pinner.Unpin()
	_, err = windows.SetInformationJobObject(job, windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(limits)), uint32(unsafe.Sizeof(*limits)))
	if err != nil {
		_ = windows.CloseHandle(job)
		return 0, err
	}
	return job, nil
}

// A tree is a job object that contains the command and its descendants. The guard and its parent both have it open.
type tree struct {
	job   windows.Handle
	guard windows.Handle // set only in the parent
}

// startGuard passes the job as the last inherited handle. The guard leads a new console process group, so that it can
// send Ctrl-Break to the command without affecting the console's other processes.
func (t *tree) startGuard(inherit []uintptr, args []string, attr *syscall.ProcAttr) error {
	executable, err := os.Executable()
	if err != nil {
		return err
	}
	if t.job, err = newJob(); err != nil {
		return err
	}
	inherit = append(inherit, uintptr(t.job))
	attr.Sys = &syscall.SysProcAttr{CreationFlags: windows.CREATE_NEW_PROCESS_GROUP}
	t.guard, err = startProcess(executable, guardArgs(inherit, args), inherit, attr)
	return err
}

func (t *tree) waitForGuard() { waitForExit(t.guard) }

// processIDs returns the job's processes. If there are very many, it returns some of them and an error.
func (t *tree) processIDs() ([]uintptr, error) {
	list := new(struct { // JOBOBJECT_BASIC_PROCESS_ID_LIST
		assigned, listed uint32
		ids              [1024]uintptr
	})
	var pinner runtime.Pinner // the address is passed as an integer
	pinner.Pin(list)
	defer pinner.Unpin()
	err := windows.QueryInformationJobObject(t.job, windows.JobObjectBasicProcessIdList,
		uintptr(unsafe.Pointer(list)), uint32(unsafe.Sizeof(*list)), nil)
	return list.ids[:list.listed], err
}

func (t *tree) empty() bool {
	ids, err := t.processIDs()
	return err == nil && len(ids) == 0
}

// members returns the job's processes for use in messages.
func (t *tree) members() (found []process) {
	ids, _ := t.processIDs()
	for _, id := range ids {
		found = append(found, process{pid: int(id), name: processName(uint32(id))})
	}
	return found
}

// processName returns the name of a process's executable, or "" if it is unavailable.
func processName(pid uint32) string {
	handle, err := windows.OpenProcess(windows.PROCESS_QUERY_LIMITED_INFORMATION, false, pid)
	if err != nil {
		return ""
	}
	defer windows.CloseHandle(handle) //nolint:errcheck // only used for a query
	var path [windows.MAX_PATH]uint16
	_ = windows.QueryFullProcessImageName(handle, 0, &path[0], new(uint32(len(path))))
	_, name := filepath.Split(windows.UTF16ToString(path[:]))
	return name
}

// terminate sends Ctrl-Break to the guard's process group and returns the tree's processes.
func (t *tree) terminate() []process {
	members := t.members()
	_ = windows.GenerateConsoleCtrlEvent(windows.CTRL_BREAK_EVENT, windows.GetCurrentProcessId())
	return members
}

// kill kills the tree's processes and returns those that have not exited yet.
func (t *tree) kill() []process {
	_ = windows.TerminateJobObject(t.job, 128+uint32(syscall.SIGKILL))
	return t.members()
}

// inSession returns nothing, because Windows does not distinguish a daemon from background work.
func (*tree) inSession() []process { return nil }

func (t *tree) close() { _ = windows.CloseHandle(t.job) }

// A child is the guard's command. It shares the parent's console, so Ctrl-C reaches it directly.
type child struct {
	tree   tree
	handle windows.Handle
}

// start creates the command suspended, so that it cannot start another process before it is in the job.
func (c *child) start(path string, args []string, inherited []uintptr, _ chan os.Signal) *Error {
	files := inherited[:len(inherited)-1]
	c.tree.job = windows.Handle(inherited[len(files)])
	// Only the guard has this outer job open, so the command dies with it even if the parent is suspended.
	outer, err := newJob()
	if err == nil {
		err = windows.AssignProcessToJobObject(outer, windows.CurrentProcess())
	}
	if err != nil {
		return cannotExecute(path, fmt.Errorf("create a job object: %w", err))
	}
	// A new process group starts with Ctrl-C disabled, which the command would inherit.
	_, _, _ = setConsoleCtrlHandler.Call(0, 0)
	if c.handle, err = startCommand(path, args, files, windows.CREATE_SUSPENDED); err != nil {
		return cannotExecute(path, err)
	}
	if err := windows.AssignProcessToJobObject(c.tree.job, c.handle); err != nil {
		return cannotExecute(path, fmt.Errorf("assign to a job object: %w", err))
	}
	// Package syscall closes the thread handle that ResumeThread would need.
	if status, _, _ := ntResumeProcess.Call(uintptr(c.handle)); status != 0 {
		return cannotExecute(path, windows.NTStatus(status))
	}
	return nil
}

// wait sends the command's exit status, and closes the channel when the tree is empty. It polls, because Windows does
// not guarantee the delivery of job notifications.
func (c *child) wait(changes chan<- syscall.WaitStatus) {
	changes <- waitForExit(c.handle)
	for !c.tree.empty() {
		<-time.After(10 * time.Millisecond)
	}
	close(changes)
}

func (*child) handleStatus(status syscall.WaitStatus) (result Result, exited bool) {
	if status.ExitCode == uint32(windows.STATUS_CONTROL_C_EXIT) {
		return Result{Signal: syscall.SIGINT}, true
	}
	return Exited(status.ExitStatus()), true
}

// observe returns true, because a console event that reaches the guard also reaches the command.
func (*child) observe(syscall.Signal) bool { return true }

// forward sends Ctrl-Break, the only event that can be aimed at a process group.
func (c *child) forward(syscall.Signal) { c.tree.terminate() }

func (*child) control(syscall.Signal) {}

func (*child) finish(bool) {}

// withhold is never called, because only LeaveDescendants needs it.
func withhold([]uintptr) {}
