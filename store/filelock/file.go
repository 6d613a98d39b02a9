package filelock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// A lock file contains one fixed-size record per holder. Byte-range locks determine which records are live:
//
//	byte 0      the gate, which every contender locks first
//	byte 1      guards record 0, which belongs to an exclusive holder and always stores the latest token
//	byte 1 + n  guards record n, which belongs to a shared or semaphore holder
//
// An exclusive holder locks the whole file. Other holders unlock the gate after writing their record. A contender that
// has the gate but finds the lock taken keeps the gate while it polls, so later arrivals cannot overtake it.
const recordSize = 2048 // divides the page size, so a killed process never leaves a partial record

var (
	errRemoved = fmt.Errorf("%w: the lock file was removed", driver.ErrLost)
	errGate    = fmt.Errorf("%w or has waiters", driver.ErrHeld)
)

// file is an open lock file and the State of a hold. Its locks belong to the open file, so they exclude other
// goroutines as well as other processes.
type file struct {
	*os.File
	lockState //nolint:unused // used on Windows
	inGate    bool
	token     atomic.Uint64 // 0 unless the lock is held
	inherited atomic.Bool
}

// Files returns the open files for Lease.Files.
func (f *file) Files() []*os.File {
	f.inherited.Store(true)
	return f.inheritable()
}

// openFile opens a lock file, creating it unless perm is 0.
func openFile(path string, perm fs.FileMode) (*file, error) {
	f, err := openExisting(path, perm)
	if errors.Is(err, fs.ErrNotExist) && perm != 0 {
		f, err = openNoFollow(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, perm)
		if errors.Is(err, fs.ErrExist) {
			return openFile(path, perm)
		}
		_ = f.Chmod(perm) // override the umask
	}
	if err != nil {
		return nil, err
	}
	return &file{File: f}, nil
}

// openExisting opens a lock file. If perm shares files between users, it retries a permission error for a third of a
// second, because another user may have created the file and not yet overridden the umask.
func openExisting(path string, perm fs.FileMode) (*os.File, error) {
	shared := perm&0o022 != 0
	for delay := time.Millisecond; ; delay *= 4 {
		f, err := openNoFollow(path, os.O_RDWR, 0)
		if !shared || !errors.Is(err, fs.ErrPermission) || delay > time.Second {
			return f, err
		}
		retry.Sleep(context.Background(), delay)
	}
}

// discard closes f and removes the lock file if it is unused. A process that has already opened the file detects the
// removal with checkPath.
func (f *file) discard() {
	hasGate, _ := f.lock(setLock, 0, 1)
	unheld, _ := f.lock(getLock, 1, 0)
	if hasGate && unheld && f.checkPath() == nil {
		f.closeAndRemove()
	} else {
		_ = f.Close()
	}
}

// checkPath returns errRemoved if the file has been removed or replaced.
func (f *file) checkPath() error {
	own, _ := f.Stat()
	info, err := os.Stat(f.Name())
	if errors.Is(err, fs.ErrNotExist) || err == nil && !os.SameFile(info, own) {
		return errRemoved
	}
	return err
}

// tryAcquire makes one attempt and returns the token. On failure, f may still have the gate locked.
func (f *file) tryAcquire(r *driver.Request) (token uint64, err error) {
	n, err := f.lockRecord(r)
	if err != nil {
		return 0, err
	}
	token, err = f.nextToken()
	if err != nil {
		return 0, err
	}
	text := []byte(strconv.FormatUint(token, 10) + "\t" + strconv.Itoa(r.Limit) + "\t" +
		r.Owner + "\t" + r.Label + "\t" + r.Name + "\n")
	if _, err := f.WriteAt(text, n*recordSize); err != nil {
		return 0, err
	}
	if n > 0 {
		// Record 0 must have the latest token before the next contender passes the gate.
		if _, err := f.WriteAt(text, 0); err != nil {
			return 0, err
		}
		f.unlock(1)
	}
	f.token.Store(token)
	return token, nil
}

// lockRecord locks the gate and a record for r, and returns the record's index.
func (f *file) lockRecord(r *driver.Request) (int64, error) {
	size := int64(1) // the gate
	if r.Exclusive() {
		size = 0 // the whole file
	}
	locked, err := f.lock(setLock, 0, size)
	if err != nil {
		return 0, err
	}
	f.inGate = f.inGate || locked
	if locked && r.Exclusive() {
		return 0, nil
	}
	return f.claimRecord(uint(r.Limit)) // for an exclusive request, this only finds out why it failed
}

// nextToken returns the current time in units of 100 ns, or the latest token plus one if that is greater. That stays
// below driver.MaxToken until the year 2084. It fails as checkPath does.
func (f *file) nextToken() (uint64, error) {
	last, _, _ := f.readRecord(0)
	return max(uint64(preciseNow().UnixNano()/100), last.Token+1), f.checkPath()
}

// claimRecord locks a free record and returns its index, unless that would exceed any limit. Limits are compared as
// unsigned, which makes driver.SharedLimit the largest.
func (f *file) claimRecord(limit uint) (int64, error) {
	info, n := f.holders()
	for _, holder := range info.Holders {
		// Whoever has the gate may have locked a record that still shows its previous holder's limit. Without the gate,
		// only an exclusive limit can be trusted, because no other kind of holder locks that record.
		if f.inGate || holder.Limit == driver.ExclusiveLimit {
			limit = min(limit, uint(holder.Limit))
		}
	}
	if uint(len(info.Holders)) >= limit {
		return 0, driver.HeldError(info.Holders[0].Label)
	}
	if f.inGate && limit != driver.ExclusiveLimit {
		if ok, err := f.lock(setLock, 1+n, 1); ok || err != nil {
			return n, err
		}
	}
	return 0, errGate
}

// holders returns the current holders and the index of a free record.
func (f *file) holders() (info driver.LockInfo, free int64) {
	for n := int64(0); ; n++ {
		holder, name, exists := f.readRecord(n)
		if !exists {
			return info, cmp.Or(free, max(n, 1))
		}
		if unlocked, _ := f.lock(getLock, 1+n, 1); unlocked {
			free = cmp.Or(free, n) // the first one other than record 0
			continue
		}
		info.Name = name
		info.Holders = append(info.Holders, holder)
		if n == 0 { // an exclusive holder, whose lock also covers the records that earlier holders have left
			return info, 0
		}
	}
}

// readRecord reads record n and reports whether it exists.
func (f *file) readRecord(n int64) (holder driver.Contender, name string, exists bool) {
	text := make([]byte, recordSize)
	size, _ := f.ReadAt(text, n*recordSize)
	line, _, _ := strings.Cut(string(text[:size]), "\n")
	if fields := strings.Split(line, "\t"); len(fields) == 5 {
		holder.Token, _ = strconv.ParseUint(fields[0], 10, 64)
		holder.Limit, _ = strconv.Atoi(fields[1])
		holder.Owner = fields[2]
		holder.Label = fields[3]
		name = fields[4]
		holder.Age = max(time.Since(time.Unix(0, 100*int64(holder.Token))), 0) // see nextToken
	}
	return holder, name, size > 0
}

// The ways to call file.lock: test a range, try to lock it, or block until it is locked.
const getLock, setLock, waitLock = 0, 1, 2
