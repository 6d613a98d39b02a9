package resultstore

import (
	"context"
	"iter"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// NewMemory returns a result store that lives in this process's memory.
func NewMemory() driver.ResultStore { return &memoryStore{entries: map[string]memoryEntry{}} }

type memoryStore struct {
	mu        sync.Mutex
	entries   map[string]memoryEntry
	sweepSize int // expired entries are deleted when the map outgrows this size
}

type memoryEntry struct {
	value  string
	expiry time.Time
}

// current returns the entry's value, or "" if it has expired.
func (e memoryEntry) current() string {
	if time.Until(e.expiry) <= 0 {
		return ""
	}
	return e.value
}

func (s *memoryStore) Load(ctx context.Context, key string) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.entries[key].current(), nil
}

func (s *memoryStore) CompareAndSwap(ctx context.Context, key, old, value string, ttl time.Duration) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := ctx.Err(); err != nil || s.entries[key].current() != old {
		return false, err
	}
	s.entries[strings.Clone(key)] = memoryEntry{strings.Clone(value), time.Now().Add(ttl)}
	if len(s.entries) > s.sweepSize {
		maps.DeleteFunc(s.entries, func(_ string, e memoryEntry) bool { return e.current() == "" })
		s.sweepSize = 2 * len(s.entries)
	}
	return true, nil
}

func (s *memoryStore) CompareAndDelete(ctx context.Context, key, old string) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := ctx.Err(); err != nil || s.entries[key].current() != old {
		return false, err
	}
	delete(s.entries, key)
	return true, nil
}

func (s *memoryStore) Scan(_ context.Context, prefix string) iter.Seq2[driver.ResultEntry, error] {
	return func(yield func(driver.ResultEntry, error) bool) {
		s.mu.Lock()
		entries := maps.Clone(s.entries)
		s.mu.Unlock()
		for key, e := range entries {
			if !strings.HasPrefix(key, prefix) || e.current() == "" {
				continue
			}
			if !yield(driver.ResultEntry{Key: key, Head: e.value, ExpiresIn: time.Until(e.expiry)}, nil) {
				return
			}
		}
	}
}

func (s *memoryStore) MaxValueSize() int { return MaxSize }

func (*memoryStore) Admit(_ context.Context, _ time.Duration, step func() error) error { return step() }
