//go:build linux || darwin

package filelock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// A lock file has a record for each holder, who has bytes of the file locked in the kernel:
//
//	byte 0      the gate, which everybody locks first; who comes later waits for it in the kernel
//	byte 1      record 0, of an exclusive holder, who has all bytes locked; the last token stays there
//	byte 1 + n  record n, of one of several holders, who leaves the gate when it is written
//
// Who finds the name held stays in the gate and looks again and again, and so keeps out all who come later.
const (
	recordSize = 2048 // a page has whole records, so that a process that is killed leaves no half of one
	maxKernelWaits   = 1000 // of a process in the kernel; each takes a thread
)

var (
	errRemoved = fmt.Errorf("%w: the lock file was removed", driver.ErrLost)
	errGate    = fmt.Errorf("%w, or others wait for it", driver.ErrHeld)
)

// file is an open lock file, and the State of a hold. Its locks belong to the open file and not to the process, so
// that they exclude other goroutines, too, and pass to a child process with it.
type file struct {
	*os.File
	inGate    bool
	checked   time.Time     // by next
	token     atomic.Uint64 // of the hold
	inherited atomic.Bool
}

// Files gives the open file that keeps the lock. A child process that inherits it keeps the lock, too: after
// Release the name stays taken until the child has closed the file or ended.
func (f *file) Files() []*os.File {
	f.inherited.Store(true)
	return []*os.File{f.File}
}

// openFile opens a lock file, and makes it if perm is not 0.
func openFile(path string, perm fs.FileMode) (*file, error) {
	const flags = os.O_RDWR | syscall.O_NOFOLLOW
	f, err := os.OpenFile(path, flags, 0)
	if errors.Is(err, fs.ErrNotExist) && perm != 0 {
		f, err = os.OpenFile(path, flags|os.O_CREATE|os.O_EXCL, perm)
		if errors.Is(err, fs.ErrExist) {
			return openFile(path, perm)
		}
		_ = f.Chmod(perm) // whatever the umask
	}
	if err != nil {
		return nil, err
	}
	return &file{File: f}, nil
}

// discard closes f, and removes the lock file if nobody uses it. Who has opened it meanwhile is told by check.
func (f *file) discard() {
	gate, _ := f.lock(setLock, 0, 1)
	if free, _ := f.lock(getLock, 1, 0); gate && free && f.checkPath() == nil {
		_ = os.Remove(f.Name())
	}
	_ = f.Close()
}

// checkPath fails with errRemoved if another file or none is at the path now.
func (f *file) checkPath() error {
	own, _ := f.Stat()
	info, err := os.Stat(f.Name())
	if errors.Is(err, fs.ErrNotExist) || err == nil && !os.SameFile(info, own) {
		return errRemoved
	}
	return err
}

// tryAcquire gives r what it asks for, if that is free, and the token. If it is not, f may be in the gate.
func (f *file) tryAcquire(r *driver.Request) (token uint64, err error) {
	limit, size, n := cmp.Or(r.Limit, 1), int64(1), int64(0)
	if limit == 1 {
		size = 0 // all bytes
	}
	ok, err := f.lock(setLock, 0, size)
	f.inGate = f.inGate || ok
	if err == nil && (!ok || limit != 1) {
		n, err = f.claimRecord(uint(limit))
	}
	if err == nil {
		token, err = f.nextToken()
	}
	if err != nil {
		return 0, err
	}
	text := []byte(strconv.FormatUint(token, 10) + "\t" + strconv.Itoa(limit) + "\t" +
		r.Owner + "\t" + r.Label + "\t" + r.Name + "\n")
	_, err = f.WriteAt(text, n*recordSize)
	if err == nil && n > 0 {
		_, err = f.WriteAt(text, 0)
		f.unlock(1)
	}
	f.token.Store(token)
	return token, err
}

// nextToken gives a token: the time in units of 100 ns, or one more than the last. It fails as check does. If that was done
// within a second, it only looks whether the file was removed, or the clock set back.
func (f *file) nextToken() (uint64, error) {
	now, info := time.Now(), syscall.Stat_t{}
	token, since := uint64(now.UnixNano()/100), now.Sub(f.checked)
	if since < time.Second && now.Round(0).Sub(f.checked.Round(0)) > since-time.Millisecond &&
		syscall.Fstat(int(f.Fd()), &info) == nil && info.Nlink > 0 {
		return token, nil
	}
	last, _, _ := f.readRecord(0)
	if last.Token < token {
		f.checked = now
	}
	return max(token, last.Token+1), f.checkPath()
}

// claimRecord locks a free record beside the holders, if there are fewer than all their limits. -1 is the highest.
func (f *file) claimRecord(limit uint) (int64, error) {
	now, n := f.holders()
	for _, p := range now.Holders {
		limit = min(limit, uint(p.Limit))
	}
	if uint(len(now.Holders)) >= limit {
		return 0, driver.HeldError(now.Holders[0].Label)
	}
	if f.inGate && limit > 1 {
		if ok, err := f.lock(setLock, 1+n, 1); ok || err != nil {
			return n, err
		}
	}
	return 0, errGate
}

// holders gives those who hold the name now, and a record that is free for one of several.
func (f *file) holders() (r driver.LockInfo, free int64) {
	for n := int64(0); ; n++ {
		p, name, ok := f.readRecord(n)
		if !ok {
			return r, cmp.Or(free, max(n, 1))
		}
		if unlocked, _ := f.lock(getLock, 1+n, 1); !unlocked {
			r.Name, r.Holders = name, append(r.Holders, p)
			if n == 0 {
				return r, 0
			}
		} else if n > 0 {
			free = cmp.Or(free, n)
		}
	}
}

// readRecord reads record n, if the file has so many.
func (f *file) readRecord(n int64) (p driver.Contender, name string, ok bool) {
	text := make([]byte, recordSize)
	size, _ := f.ReadAt(text, n*recordSize)
	line, _, _ := strings.Cut(string(text[:size]), "\n")
	if part := strings.Split(line, "\t"); len(part) == 5 {
		p.Token, _ = strconv.ParseUint(part[0], 10, 64)
		p.Limit, _ = strconv.Atoi(part[1])
		p.Owner, p.Label, name = part[2], part[3], part[4]
		p.Age = max(time.Since(time.Unix(0, 100*int64(p.Token))), 0)
	}
	return p, name, size > 0
}

// The calls of fcntl for locks that belong to an open file: F_OFD_GETLK, F_OFD_SETLK, F_OFD_SETLKW.
const getLock, setLock, waitLock = 0, 1, 2

var fcntlCommands = map[string][3]int{"linux": {36, 37, 38}, "darwin": {92, 90, 91}}[runtime.GOOS]

// lock locks size bytes from start, or all if size is 0; with getLock it only looks. It gives false if another
// has locked some of them, or a signal came.
func (f *file) lock(call int, start, size int64) (bool, error) {
	lock := syscall.Flock_t{Type: syscall.F_WRLCK, Start: start, Len: size}
	err := syscall.FcntlFlock(f.Fd(), fcntlCommands[call], &lock)
	if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EINTR) {
		return false, nil
	}
	return err == nil && (call != getLock || lock.Type == syscall.F_UNLCK), err
}

// unlock leaves the gate, and unlocks size bytes from there, or all if size is 0.
func (f *file) unlock(size int64) {
	_ = syscall.FcntlFlock(f.Fd(), fcntlCommands[setLock], &syscall.Flock_t{Type: syscall.F_UNLCK, Len: size})
	f.inGate = false
}

// gate is where those of this process wait for the gate of a file. For each file one goroutine waits in the kernel.
// That cannot be interrupted: it goes on when all have given up, and serves who comes next.
type gate struct {
	ready   chan *file
	waiting int // those to whom nothing is sent yet
}

var (
	gatesMu sync.Mutex
	gates   = map[string]*gate{} // by path
	kernelWaits   atomic.Int32         // in the kernel
)

// waitForGate waits for the gate of the file of name. If ctx ends it fails with held.
func (s *Store) waitForGate(ctx context.Context, name string, held error) (f *file, err error) {
	path := s.path(name)
	gatesMu.Lock()
	g := gates[path]
	if g == nil {
		g = &gate{ready: make(chan *file)}
		gates[path] = g
		go s.serveGate(g, path, name)
	}
	g.waiting++
	gatesMu.Unlock()
	select {
	case f = <-g.ready:
	case <-ctx.Done():
		gatesMu.Lock()
		defer gatesMu.Unlock()
		if g.waiting > 0 {
			g.waiting--
			return nil, held
		}
		f = <-g.ready
	}
	if f == nil { // opening it failed
		return s.open(name)
	}
	return f, nil
}

// serveGate lets those who wait into the gate, one after the other.
func (s *Store) serveGate(g *gate, path, name string) {
	kernelWaits.Add(1)
	defer kernelWaits.Add(-1)
	for left := 1; left > 0; {
		f, err := s.open(name)
		if err == nil {
			f.inGate, _ = f.lock(waitLock, 0, 1)
		}
		gatesMu.Lock()
		g.waiting--
		if left = g.waiting; left <= 0 {
			delete(gates, path)
		}
		gatesMu.Unlock()
		if left >= 0 {
			g.ready <- f
		} else if err == nil {
			f.discard()
		}
	}
}
