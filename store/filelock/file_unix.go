//go:build unix

package filelock

import (
	"errors"
	"os"
	"runtime"
	"syscall"
	"time"
)

// lockState is empty, because the kernel merges and splits the ranges of open file description locks.
type lockState struct{} //nolint:unused // embedded in file

// fcntlCommands contains F_OFD_GETLK, F_OFD_SETLK and F_OFD_SETLKW. macOS has had them since 10.11, although its
// headers declared them only later. The BSDs have no equivalent.
var fcntlCommands, supported = map[string][3]int{"linux": {36, 37, 38}, "darwin": {92, 90, 91}}[runtime.GOOS]

// lock locks size bytes from start, or the rest of the file if size is 0. With getLock it only tests the range. It
// returns false if part of the range is locked elsewhere or a signal interrupted the wait.
func (f *file) lock(call int, start, size int64) (bool, error) {
	lock := syscall.Flock_t{Type: syscall.F_WRLCK, Start: start, Len: size}
	err := syscall.FcntlFlock(f.Fd(), fcntlCommands[call], &lock)
	if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EINTR) {
		return false, nil
	}
	return err == nil && (call != getLock || lock.Type == syscall.F_UNLCK), err
}

// unlock unlocks the first size bytes, or the whole file if size is 0. Either includes the gate.
func (f *file) unlock(size int64) {
	_ = syscall.FcntlFlock(f.Fd(), fcntlCommands[setLock], &syscall.Flock_t{Type: syscall.F_UNLCK, Len: size})
	f.inGate = false
}

// inheritable returns the file itself, whose locks last until the last process closes it.
func (f *file) inheritable() []*os.File { return []*os.File{f.File} }

// closeAndRemove removes the file while its gate is still locked.
func (f *file) closeAndRemove() {
	_ = os.Remove(f.Name())
	_ = f.Close()
}

func preciseNow() time.Time { return time.Now() }
