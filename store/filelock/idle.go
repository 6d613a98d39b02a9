package filelock

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	maxIdle = 256 // files without a pin that are kept open for reuse

	// leftoversPerSweep is the average number of files that a client leaves behind between two sweeps. The last hold in
	// such a file may expire, and then no client would come back to remove it.
	leftoversPerSweep = 100
)

// open returns the lock's file, reusing an idle one if possible.
func (s *store) open(name string, create *permissions) (*file, error) {
	s.mu.Lock()
	f := s.idle[name]
	delete(s.idle, name)
	s.mu.Unlock()
	if f != nil {
		return f, nil
	}
	return openFile(s.path(name), create)
}

// putIdle unpins f, which may be nil, and keeps it open for reuse.
func (s *store) putIdle(name string, f *file) {
	if f == nil {
		return
	}
	f.unpin()
	s.mu.Lock()
	replaced := s.idle[name]
	s.idle[name] = f
	full := len(s.idle) > maxIdle
	s.mu.Unlock()
	if replaced != nil {
		_ = replaced.Close()
	}
	if full {
		s.discardIdle()
	}
}

func (s *store) discardIdle() {
	s.mu.Lock()
	files := slices.Collect(maps.Values(s.idle))
	clear(s.idle)
	s.mu.Unlock()
	s.discard(files...)
}

// discard closes files, and removes those that are unused.
func (s *store) discard(files ...*file) {
	leftovers := 0
	for _, f := range files {
		if err := f.closeAndRemove(); err != nil && !errors.Is(err, errRemoved) {
			leftovers++
		}
	}
	if rand.N(leftoversPerSweep) < leftovers {
		paths, _ := s.lockFiles() // a later sweep tries again
		rand.Shuffle(len(paths), func(i, j int) { paths[i], paths[j] = paths[j], paths[i] })
		s.sweep(paths[:min(len(paths), filesPerSweep)])
	}
}

// sweep removes those of the lock files that are unused, such as the ones left by crashed holders.
func (s *store) sweep(paths []string) {
	for _, path := range paths {
		if f, err := openFile(path, nil); err == nil {
			_ = f.closeAndRemove()
		}
	}
}

func (s *store) lockFiles() (paths []string, _ error) {
	entries, err := os.ReadDir(s.dir)
	for _, entry := range entries {
		if entry.Type().IsRegular() && strings.HasSuffix(entry.Name(), suffix) {
			paths = append(paths, filepath.Join(s.dir, entry.Name()))
		}
	}
	return paths, err
}

var errInUse = errors.New("the lock file is in use")

// closeAndRemove closes f, and removes the file unless it has a live entry, or is not in this version's format.
func (f *file) closeAndRemove() error {
	f, err := f.reopenForRemoval()
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // nothing that was written must last
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	return f.update(ctx, func(q *queue) error {
		if q.first() != nil {
			return errInUse
		}
		// The marker goes first, because the next client may need one as soon as the file is gone.
		removeMarker(f.Name())
		return f.remove()
	})
}
