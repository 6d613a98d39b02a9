package filelock

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// childWith returns a command that keeps files open until its standard input is closed.
func childWith(files []*os.File) *exec.Cmd {
	child, attr := exec.Command("cmd", "/c", "set /p line= & exit 0"), &syscall.SysProcAttr{}
	for _, f := range files {
		handle := syscall.Handle(f.Fd())
		syscall.SetHandleInformation(handle, syscall.HANDLE_FLAG_INHERIT, syscall.HANDLE_FLAG_INHERIT)
		attr.AdditionalInheritedHandles = append(attr.AdditionalInheritedHandles, handle)
	}
	child.SysProcAttr = attr
	return child
}

func TestHeldFileIsReadableButNotRemovable(t *testing.T) {
	dir := t.TempDir()
	defer acquire(t, openDir(t, "/"+filepath.ToSlash(dir))).Release()
	path := filepath.Join(dir, "job.hold")
	if _, err := os.ReadFile(path); err != nil {
		t.Error(err)
	}
	if os.Remove(path) == nil {
		t.Error("the lock file was removed")
	}
}
