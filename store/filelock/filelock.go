//go:build linux || darwin

// Package filelock keeps locks in files, for the processes of one host. The kernel frees them when their
// holder has died.
package filelock

import (
	"context"
	"errors"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

const (
	suffix  = ".lock"
	maxIdle = 256 // files that a client keeps open
)

// Store is one client of the lock files in a directory.
type Store struct {
	dir  string
	perm fs.FileMode // of the files

	mu   sync.Mutex
	idle map[string]*file // by name, to be used again
}

func (s *Store) path(name string) string {
	return filepath.Join(s.dir, driver.EscapeName(name, 255-len(suffix))+suffix)
}

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if !r.Wait { // time for those who are in the gate for a moment only
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
	}
	f, err := s.open(r.Name)
	for pause := time.Millisecond; err == nil; {
		token, held := f.tryAcquire(r)
		again := errors.Is(held, errGate) || r.Wait && errors.Is(held, driver.ErrHeld)
		switch {
		case held == nil:
			return &driver.Hold{Request: *r, Token: token, ValidFrom: driver.Now(), NoExpiry: true, State: f}, nil
		case errors.Is(held, errRemoved):
			_ = f.Close()
			f, err = s.open(r.Name)
		case again && !f.inGate && kernelWaits.Load() < maxKernelWaits:
			s.putIdle(r.Name, f)
			f, err = s.waitForGate(ctx, r.Name, held)
		case again && driver.SleepJitter(ctx, pause):
			pause = min(2*pause, 50*time.Millisecond)
		default:
			s.putIdle(r.Name, f)
			err = held
		}
	}
	return nil, err
}

// Renew implements [driver.Store]. A hold is lost if its file was removed.
func (s *Store) Renew(_ context.Context, holds []*driver.Hold) []error {
	errs := make([]error, len(holds))
	for i, h := range holds {
		if f, ok := h.State.(*file); !ok {
			errs[i] = driver.ErrUnsupported
		} else if f.token.Load() != h.Token {
			errs[i] = driver.ErrLost
		} else if errs[i] = f.checkPath(); errs[i] == nil {
			_ = os.Chtimes(f.Name(), time.Now(), time.Now()) // for programs that remove old files
		}
	}
	return errs
}

// Release implements [driver.Store].
func (s *Store) Release(_ context.Context, h *driver.Hold, delay time.Duration) error {
	f, ok := h.State.(*file)
	switch {
	case !ok:
		return driver.ErrUnsupported
	case !f.token.CompareAndSwap(h.Token, 0):
		return driver.ErrLost
	case f.inherited.Load():
		return f.Close()
	}
	s.putIdle(h.Name, f)
	return nil
}

// List implements [driver.Store].
func (s *Store) List(_ context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		paths := []string{s.path(prefix)}
		if !exact {
			paths, _ = filepath.Glob(filepath.Join(s.dir, "*"+suffix))
		}
		for _, path := range paths {
			var r driver.LockInfo
			f, err := openFile(path, 0)
			if err == nil {
				r, _ = f.holders()
				_ = f.Close()
			}
			found := err == nil && r.Holders != nil && strings.HasPrefix(r.Name, prefix)
			if (found || err != nil && !errors.Is(err, fs.ErrNotExist)) && !yield(r, err) {
				return
			}
		}
	}
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info {
	return driver.Info{
		Name: "file", Class: driver.ClassB, MaxRenewBatch: 1, ConnectionBound: true, MinTTL: time.Millisecond,
		Shared: true, Semaphores: true, Fencing: true, List: true,
	}
}

// Close implements [driver.Store]. It removes the files that nobody uses.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.idle {
		f.discard()
	}
	clear(s.idle)
	return nil
}

// open gives the lock file of name, one that is open already if it can.
func (s *Store) open(name string) (*file, error) {
	s.mu.Lock()
	f := s.idle[name]
	delete(s.idle, name)
	s.mu.Unlock()
	if f != nil {
		return f, nil
	}
	return openFile(s.path(name), s.perm)
}

// putIdle frees what f has locked, and keeps it for later.
func (s *Store) putIdle(name string, f *file) {
	f.unlock(0)
	s.mu.Lock()
	f, s.idle[name] = s.idle[name], f
	full := len(s.idle) > maxIdle
	s.mu.Unlock()
	if f != nil {
		_ = f.Close()
	}
	if full {
		_ = s.Close()
	}
}
