// Package memcachelock keeps locks in memcached, for work that may now and then run twice: memcached forgets locks
// when it restarts or its memory is full, and another may have them then at once (class D). There are no fencing
// tokens, no shared locks and no semaphores.
//
//	locks, err := memcachelock.Open(ctx, "memcached://HOST", nil)
//
// Around the program's own client it is holdfast.New(memcachelock.New(client), nil).
package memcachelock

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
	"syscall"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/holdfast-go/holdfast/driver"
)

// Store is a lock store in memcached, of class D: see the package.
type Store struct{ client *memcache.Client }

// New makes a store of class D around the program's own client, which may still be used when the store is closed. All
// programs that share locks need the same servers in the same order. The client should keep as many idle connections
// as there are calls at once (MaxIdleConns): by default it keeps 2, and makes a new one for each other call.
func New(client *memcache.Client) *Store { return &Store{client} }

// A lock is an item. Its value is the owner, a space and the label.

func key(name string) string { return "holdfast:" + driver.EscapeName(name, 200) }

// removed is the expiration of an item that is to end at once.
const removed = -1

// seconds is the expiration of an item that surely lasts for ttl. The server counts whole seconds, of which the first
// may be over at once, and now and then counts two in one.
func seconds(ttl time.Duration) int32 { return int32((ttl+time.Second-1)/time.Second) + 2 }

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if !r.Exclusive() {
		return nil, fmt.Errorf("%w: memcached has exclusive locks only", driver.ErrUnsupported)
	}
	if r.Wait {
		return driver.Poll(ctx, func() (*driver.Hold, error) { return s.try(ctx, r) })
	}
	return s.try(ctx, r)
}

func (s *Store) try(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	ctx, cancel := context.WithTimeout(ctx, r.TTL/3)
	defer cancel()
	request := *r // for a call that is left behind
	since := driver.Now()
	err := s.call(ctx, func() error {
		err := s.client.Add(&memcache.Item{
			Key: key(request.Name), Value: []byte(request.Owner + " " + request.Label), Expiration: seconds(request.TTL),
		})
		if errors.Is(err, memcache.ErrNotStored) { // perhaps it is the owner's, and the answer to him got lost
			err = s.extend(&request, seconds(request.TTL))
		}
		return err
	})
	if holder, ok := errors.AsType[driver.HeldError](err); ok {
		return nil, holder
	}
	if errors.Is(err, driver.ErrLost) { // it ended meanwhile
		return nil, driver.ErrHeld
	}
	if err != nil {
		return nil, err
	}
	return &driver.Hold{Request: request, ValidFrom: since}, nil
}

// extend gives the item of an owner a new expiration. If the item is not his, it fails with ErrLost and HeldBy.
func (s *Store) extend(r *driver.Request, expiration int32) error {
	for {
		item, err := s.client.Get(key(r.Name))
		if err == nil {
			if owner, label, _ := strings.Cut(string(item.Value), " "); owner != r.Owner {
				return fmt.Errorf("%w: %w", driver.ErrLost, driver.HeldError(label))
			}
			item.Expiration = expiration
			err = s.client.CompareAndSwap(item)
		}
		if !errors.Is(err, memcache.ErrCASConflict) { // else it was renewed or released meanwhile
			return err
		}
	}
}

// Renew implements [driver.Store].
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	errs := make([]error, len(holds))
	for i, h := range holds {
		errs[i] = s.change(ctx, h, seconds(h.Request.TTL))
	}
	return errs
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	return s.change(ctx, h, removed)
}

func (s *Store) change(ctx context.Context, h *driver.Hold, expiration int32) error {
	request := h.Request
	return s.call(ctx, func() error { return s.extend(&request, expiration) })
}

// call runs f, again if its connection was one that a restarted server has closed. It leaves f behind when ctx ends:
// the client knows no ctx, but gives up by itself.
func (s *Store) call(ctx context.Context, f func() error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("%w: %w", driver.ErrUnavailable, ctx.Err())
	}
	done := make(chan error, 1)
	go func() {
		err := f()
		closed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
		if closed && ctx.Err() == nil {
			_ = s.client.Close() // its idle connections: it goes on with new ones
			err = f()
		}
		done <- err
	}()
	select {
	case err := <-done:
		return failure(err)
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", driver.ErrUnavailable, ctx.Err())
	}
}

// failure translates an error of the client.
func failure(err error) error {
	switch {
	case err == nil, errors.Is(err, driver.ErrLost):
		return err
	case errors.Is(err, memcache.ErrCacheMiss), errors.Is(err, memcache.ErrNotStored):
		return driver.ErrLost
	case errors.Is(err, memcache.ErrNoServers), strings.Contains(err.Error(), "unexpected response"):
		return err // the server refuses
	}
	return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
}

// List implements [driver.Store]. It can look at one name, but memcached cannot list them.
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		if !exact {
			yield(driver.LockInfo{}, fmt.Errorf("%w: memcached cannot list names", driver.ErrUnsupported))
			return
		}
		found := make(chan string, 1)
		err := s.call(ctx, func() error {
			item, err := s.client.Get(key(prefix))
			if err == nil {
				found <- string(item.Value)
			}
			return err
		})
		switch {
		case err == nil:
			owner, label, _ := strings.Cut(<-found, " ")
			yield(driver.LockInfo{Name: prefix, Holders: []driver.Contender{{Label: label, Owner: owner, Limit: 1}}}, nil)
		case !errors.Is(err, driver.ErrLost):
			yield(driver.LockInfo{}, err)
		}
	}
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info {
	return driver.Info{
		Name: "memcached", Class: driver.ClassD, MaxRenewBatch: 100, MinTTL: time.Second, Detach: true, Break: true,
		Warnings: []string{
			"memcached forgets locks when it restarts or its memory is full, and has no fencing tokens: " +
				"use it only for work that may run twice.",
		},
	}
}

// Close implements [driver.Store]. It closes the connections of the client, which makes new ones if it is used again.
func (s *Store) Close() error { return s.client.Close() }
