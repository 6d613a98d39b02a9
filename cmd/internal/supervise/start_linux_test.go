//go:build integration && !portable

package supervise

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// A signal that is sent to the group just before the command exists reaches only the guard and its parent.
func TestSignalBeforeStartIsForwarded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "script")
	storetest.Must(t, os.WriteFile(path, []byte("#!/bin/sh\nexec sleep 20\n"), 0o700))
	script, err := os.Open(path)
	storetest.Must(t, err)
	defer script.Close()
	// A lease on the file holds up the command's exec, and with it the guard; see fcntl(2).
	_, err = unix.FcntlInt(script.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	storetest.Must(t, err)

	j := start(t, "sh", "-c", "exec $RUN "+path)
	j.waitFor("the exec", func() bool {
		lease, _ := unix.FcntlInt(script.Fd(), unix.F_GETLEASE, 0)
		return lease != unix.F_WRLCK
	})
	run := j.Process.Pid
	guard := proctest.Children(run)[0]
	storetest.Must(t, syscall.Kill(guard, syscall.SIGTERM))
	storetest.Must(t, syscall.Kill(run, syscall.SIGTERM))
	j.waitFor("the guard to receive the signal", func() bool { return isIdle(guard) })
	storetest.Must(t, script.Close())
	j.wantExit(143)
}

// isIdle reports whether all threads of a process are asleep.
func isIdle(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	for _, path := range threads {
		if stat, _ := os.ReadFile(path); strings.Contains(string(stat), ") R") {
			return false
		}
	}
	return true
}
