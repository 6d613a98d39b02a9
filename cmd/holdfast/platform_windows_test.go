package main

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/windows"
)

func TestBatchFile(t *testing.T) {
	e := newFileEnv(t)
	script := filepath.Join(e.dir, "my job.CMD")
	must(t, os.WriteFile(script, []byte("@\""+binary+"\" helper exit 0 %*\r\n@exit 3\r\n"), 0o600))
	e.start("run", "L", "--", script, "a b", "c&d", "e").wantExit(3, `["a b" "c&d" "e"]`)
	e.start("run", "L", "--", script, `"&calc`).wantExit(126, "environment variable")
	e.start("run", "L", "--", script, "%PATH%").wantExit(126, "environment variable")
}

// The file lock outlasts holdfast until the job is gone, and the job does not need a guard to kill it.
func TestHoldfastAndGuardKilled(t *testing.T) {
	e := newFileEnv(t)
	p, guard := e.startWork("run L")
	// proctest.Pause needs an access right that os.FindProcess does not request.
	handle, err := windows.OpenProcess(windows.PROCESS_SUSPEND_RESUME, false, uint32(guard.Pid))
	must(t, err)
	defer windows.CloseHandle(handle)
	windows.NewLazySystemDLL("ntdll.dll").NewProc("NtSuspendProcess").Call(uintptr(handle))
	must(t, p.Process.Kill())
	p.Wait()
	e.startHelper("run --wait 0 L", "exit", "0").wantExit(75)
	must(t, guard.Kill())
	e.waitFor("the work to stop", e.workHasStopped)
	e.startHelper("run L", "exit", "0").wantExit(0)
}

func TestLeaveDescendantsIsRefused(t *testing.T) {
	e := newFileEnv(t)
	e.startHelper("run --leave-descendants L", "exit", "3").wantExit(exitUsage, "does not work on Windows")
}
