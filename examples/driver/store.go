// Package kvlock is the sample driver for docs/development/writing-a-driver.md. It provides exclusive locks with
// fencing tokens on a simulated key-value server.
package kvlock

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Store keeps each lock in one key.
type Store struct {
	Server *Server
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info {
	return driver.Info{Name: "kv", Class: driver.ClassC, Fencing: true}
}

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if !r.Exclusive() || r.Detached {
		return nil, driver.ErrUnsupported
	}
	info := s.Info()
	if err := info.CheckTTL(r.TTL); err != nil {
		return nil, err
	}
	if !r.Wait {
		return s.tryAcquire(ctx, r)
	}
	return driver.Poll(ctx, func() (*driver.Hold, error) { return s.tryAcquire(ctx, r) })
}

func (s *Store) tryAcquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	h := &driver.Hold{Request: *r, ValidFrom: driver.Now()} // read the clock before sending the request
	err := s.update(ctx, r.Name, func(e *Entry, now time.Time) error {
		if e.Owner != "" && e.Owner != r.Owner { // the same owner is a retry
			return driver.HeldError(e.Label)
		}
		e.Owner, e.Label, h.Token = r.Owner, r.Label, e.Revision
		extend(e, now.Add(r.TTL))
		return nil
	})
	if err != nil {
		return nil, err
	}
	return h, nil
}

// Renew implements [driver.Store]. It receives one hold at a time, because Info does not set MaxRenewBatch.
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	h := holds[0]
	return []error{s.update(ctx, h.Name, func(e *Entry, now time.Time) error {
		if !owns(h, e) {
			return driver.ErrLost
		}
		extend(e, now.Add(h.TTL))
		return nil
	})}
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if delay > 0 {
		return driver.ErrUnsupported
	}
	return s.update(ctx, h.Name, func(e *Entry, now time.Time) error {
		if !owns(h, e) {
			return driver.ErrLost
		}
		e.Expiry = now
		return nil
	})
}

// Break implements [driver.Store]. It always returns [driver.ErrUnsupported].
func (s *Store) Break(context.Context, *driver.BreakRequest) error {
	return driver.ErrUnsupported
}

// List implements [driver.Store].
func (s *Store) List(context.Context, string, bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) { yield(driver.LockInfo{}, driver.ErrUnsupported) }
}

// Close implements [driver.Store].
func (s *Store) Close() error { return nil }

// update sends one request and returns fn's result, or ErrUnavailable if the server does not respond.
func (s *Store) update(ctx context.Context, name string, fn func(*Entry, time.Time) error) (result error) {
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	if err := s.Server.Update(ctx, name, func(e *Entry, now time.Time) { result = fn(e, now) }); err != nil {
		return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	return result
}

func owns(h *driver.Hold, e *Entry) bool {
	return e.Owner != "" && e.Owner == h.Owner && (h.Token == 0 || h.Token == e.Revision)
}

// extend postpones the entry's expiry. It never brings it forward.
func extend(e *Entry, expiry time.Time) {
	if expiry.After(e.Expiry) {
		e.Expiry = expiry
	}
}
