// Package kvlock is the sample driver for
// https://github.com/holdfast-go/holdfast/blob/main/docs/development/writing-a-driver.md. It provides exclusive locks
// with fencing tokens on a simulated key-value server.
package kvlock

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/gate"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// Store keeps each lock in one key.
type Store struct {
	server *Server
	gate   *gate.Gate
}

// connections is the size of the pool that a real client library would have.
const connections = 16

// Open returns a store for server. It makes one request, so that wrong credentials fail here and for good, rather than
// being retried by every acquire.
func Open(ctx context.Context, server *Server) (*Store, error) {
	// With real connections, the second argument would be a function that retires them when the server goes silent.
	s := &Store{server: server, gate: gate.New(connections, nil)}
	err := s.gate.Do(ctx, func(ctx context.Context) error {
		return s.update(ctx, "", func(*Entry, time.Time) error { return nil })
	})
	if err != nil {
		return nil, netcall.OpenError(err)
	}
	return s, nil
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info {
	return driver.Info{Name: "kv", Class: driver.ClassSinglePrimary, Fencing: true}
}

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	info := s.Info()
	if err := info.Check(r); err != nil {
		return nil, err
	}
	if !r.Wait {
		return s.tryAcquire(ctx, r)
	}
	return retry.Poll(ctx, func() (*driver.Hold, error) { return s.tryAcquire(ctx, r) })
}

// tryAcquire passes the gate once for each attempt, so that a waiter occupies no connection in between.
func (s *Store) tryAcquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	h := &driver.Hold{Request: *r}
	grant := func(e *Entry, now time.Time) error {
		if e.Owner != "" && e.Owner != r.Owner { // the same owner is a retry
			return driver.HeldError(e.Label)
		}
		e.Owner = r.Owner
		e.Label = r.Label
		extend(e, now.Add(r.TTL))
		h.Token = e.Revision
		return nil
	}
	err := s.gate.Do(ctx, func(ctx context.Context) error {
		h.ValidFrom = driver.Now() // after the wait for a slot, but before the request is sent
		return s.update(ctx, r.Name, grant)
	})
	if err != nil {
		return nil, err
	}
	return h, nil
}

// Renew implements [driver.Store]. It receives one hold at a time, because Info does not set MaxRenewBatch.
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	h := holds[0]
	renew := func(e *Entry, now time.Time) error {
		if !owns(h, e) {
			return driver.ErrLost
		}
		extend(e, now.Add(h.TTL))
		return nil
	}
	err := s.gate.Renew(ctx, h.TTL, func(ctx context.Context) error { return s.update(ctx, h.Name, renew) })
	return []error{err}
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if delay > 0 {
		return driver.ErrNoDetach
	}
	release := func(e *Entry, now time.Time) error {
		if !owns(h, e) {
			return driver.ErrLost
		}
		e.Expiry = now
		return nil
	}
	return s.gate.Release(ctx, func(ctx context.Context) error { return s.update(ctx, h.Name, release) })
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

// update sends one request and returns fn's result, or the classified error if the request fails. It sets no timeout,
// because the gate does that for everything but renewals.
func (s *Store) update(ctx context.Context, name string, fn func(*Entry, time.Time) error) error {
	var result error
	err := s.server.Update(ctx, name, func(e *Entry, now time.Time) { result = fn(e, now) })
	switch {
	case errors.Is(err, ErrBadPassword): // only the driver knows what the server's error replies mean
		return fmt.Errorf("%w: %w", driver.ErrDenied, err)
	case err != nil:
		return netcall.Classify(err)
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
