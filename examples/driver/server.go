package kvlock

import (
	"context"
	"sync"
	"time"
)

// Server stands in for a remote key-value server that has expiring keys and atomic updates, such as a SQL
// transaction or a Redis script. The zero value is ready to use.
type Server struct {
	mu       sync.Mutex
	entries  map[string]Entry
	revision uint64
}

// Entry is the value stored under a key.
type Entry struct {
	Owner, Label string
	Revision     uint64 // assigned when the key is created
	Expiry       time.Time
}

// Update atomically applies fn to a key's entry, which has no Owner if the key is missing or has expired. The time
// passed to fn comes from the server's clock.
func (s *Server) Update(ctx context.Context, key string, fn func(e *Entry, now time.Time)) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.entries == nil {
		s.entries = map[string]Entry{}
	}
	e, now := s.entries[key], time.Now()
	if !e.Expiry.After(now) {
		s.revision++
		e = Entry{Revision: s.revision}
	}
	fn(&e, now)
	if e.Expiry.After(now) {
		s.entries[key] = e
	} else {
		delete(s.entries, key)
	}
	return nil
}
