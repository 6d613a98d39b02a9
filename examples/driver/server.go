package kvlock

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// Server stands in for a remote key-value server that has expiring keys and atomic updates, such as a SQL
// transaction or a Redis script. The zero value is ready to use.
type Server struct {
	RejectLogins atomic.Bool // makes every request fail with ErrBadPassword

	mu       sync.Mutex
	entries  map[string]Entry
	revision uint64
}

// ErrBadPassword is the server's reply to a client with the wrong credentials.
var ErrBadPassword = errors.New("kv: bad password")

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
	if s.RejectLogins.Load() {
		return ErrBadPassword
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.entries == nil {
		s.entries = map[string]Entry{}
	}
	now := time.Now()
	e := s.entries[key]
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
