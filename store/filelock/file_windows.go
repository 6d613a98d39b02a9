package filelock

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"
	"unsafe"
)

// This file emulates open file description locks with LockFileEx, which differs in four ways:
//
//   - Locks are mandatory. They are taken at lockOffset, far beyond the records, so that those remain accessible.
//   - A handle cannot lock a byte twice, and must unlock exactly the ranges that it locked.
//   - A range cannot be tested. A brief shared lock serves instead; a contender that collides with it retries.
//   - Locks are not inherited. A holder with child processes also passes them an empty pin file, and its record counts
//     as locked while any process has that file open.
const (
	supported = true

	lockOffset = 1 << 62
	lockEnd    = 1 << 30 // the end of the "whole file", relative to lockOffset

	lockfileFailImmediately = 1
	lockfileExclusiveLock   = 2
)

var (
	kernel32       = syscall.NewLazyDLL("kernel32.dll")
	lockFileEx     = kernel32.NewProc("LockFileEx")
	unlockFileEx   = kernel32.NewProc("UnlockFileEx")
	getPreciseTime = kernel32.NewProc("GetSystemTimePreciseAsFileTime")
)

// A byteRange is the half-open interval from start to end, relative to lockOffset.
type byteRange struct{ start, end int64 }

func (r byteRange) offset() *syscall.Overlapped {
	return &syscall.Overlapped{Offset: uint32(r.start), OffsetHigh: lockOffset >> 32}
}

func (r byteRange) lock(f *file, flags uintptr) (bool, error) {
	ok, _, err := lockFileEx.Call(f.Fd(), flags, 0, uintptr(r.end-r.start), 0, uintptr(unsafe.Pointer(r.offset())))
	if ok != 0 || errors.Is(err, errLockViolation) {
		return ok != 0, nil
	}
	return false, &fs.PathError{Op: "lock", Path: f.Name(), Err: err}
}

func (r byteRange) unlock(f *file) {
	_, _, _ = unlockFileEx.Call(f.Fd(), 0, uintptr(r.end-r.start), 0, uintptr(unsafe.Pointer(r.offset())))
}

type lockState struct {
	locked []byteRange // in ascending order
	pin    *os.File
}

// lock locks size bytes from start, or the rest of the file if size is 0. With getLock it only tests the range. It
// returns false if part of the range is locked elsewhere. Except for the gate, f must not have locked any of it.
func (f *file) lock(call int, start, size int64) (bool, error) {
	r := byteRange{start, min(start+cmp.Or(size, lockEnd), lockEnd)}
	if start == 0 && f.inGate {
		if r.start++; r.start == r.end {
			return true, nil
		}
	}
	flags := [...]uintptr{
		getLock:  lockfileFailImmediately,
		setLock:  lockfileFailImmediately | lockfileExclusiveLock,
		waitLock: lockfileExclusiveLock,
	}
	if ok, err := r.lock(f, flags[call]); !ok {
		return false, err
	}
	free, err := f.removePins(r)
	if free && call != getLock {
		f.locked = append(f.locked, r)
	} else {
		r.unlock(f)
	}
	return free, err
}

// unlock unlocks the first size bytes, or the whole file if size is 0. Either includes the gate, which it unlocks last
// so that the next waiter finds the records free.
func (f *file) unlock(size int64) {
	for i, r := range slices.Backward(f.locked) {
		if size == 0 || r.end <= size {
			r.unlock(f)
			f.locked = slices.Delete(f.locked, i, i+1)
		}
	}
	f.inGate = false
}

// pinPath returns the pin file for the record that the given byte guards.
func (f *file) pinPath(lockByte int64) string {
	dir, name := filepath.Split(f.Name())
	return fmt.Sprintf("%s%.16x-%d.pin", dir, sha256.Sum256([]byte(name)), lockByte)
}

// removePins removes the pin files of a range that f has just locked. It returns false if one is still open.
func (f *file) removePins(r byteRange) (bool, error) {
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return false, err
	}
	for b := max(r.start, 1); b < r.end && (b-1)*recordSize < size; b++ {
		if errors.Is(os.Remove(f.pinPath(b)), errSharingViolation) {
			return false, nil
		}
	}
	return true, nil
}

// inheritable returns the lock file, which cannot be removed while it is open, and the pin file if it can be created.
func (f *file) inheritable() []*os.File {
	if f.pin == nil && len(f.locked) > 0 {
		f.pin, _ = openNoFollow(f.pinPath(max(f.locked[0].start, 1)), os.O_RDONLY|os.O_CREATE, 0o600)
	}
	if f.pin == nil {
		return []*os.File{f.File}
	}
	return []*os.File{f.File, f.pin}
}

// Close unlocks the file first, because Windows does not promise to do so promptly.
func (f *file) Close() error {
	if f.pin != nil {
		_ = f.pin.Close()
	}
	f.unlock(0)
	return f.File.Close()
}

// closeAndRemove needs no lock, because the removal fails if another client has the file open.
func (f *file) closeAndRemove() {
	_ = f.Close()
	_ = os.Remove(f.Name())
}

// preciseNow reads the wall clock to within a microsecond. time.Now advances in steps of up to 16 ms, so a lock file
// that is removed and created again could repeat a token.
func preciseNow() time.Time {
	var now syscall.Filetime
	_, _, _ = getPreciseTime.Call(uintptr(unsafe.Pointer(&now)))
	return time.Unix(0, now.Nanoseconds())
}
