package filelock

import (
	"errors"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// The helpers that take no name use the lock "job".

func openStore(t *testing.T, dir string) *store {
	t.Helper()
	s, err := New(dir)
	storetest.Must(t, err)
	t.Cleanup(func() { _ = s.Close() })
	return s.(*store)
}

func openDir(t *testing.T, dir string) *holdfast.Client {
	t.Helper()
	c, err := Open(t.Context(), "file://"+dir, nil)
	storetest.Must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func acquire(t *testing.T, c *holdfast.Client, opts ...holdfast.AcquireOption) *holdfast.Lease {
	t.Helper()
	lease, err := c.Acquire(t.Context(), "job", opts...)
	storetest.Must(t, err)
	return lease
}

func request(limit int) *driver.Request {
	return &driver.Request{Name: "job", Owner: driver.NewOwner(), Limit: limit, TTL: driver.DefaultTTL}
}

func detached(ttl time.Duration) *driver.Request {
	r := request(driver.ExclusiveLimit)
	r.TTL, r.Detached = ttl, true
	return r
}

func mustAcquire(t *testing.T, s *store, r *driver.Request) *driver.Hold {
	t.Helper()
	h, err := s.Acquire(t.Context(), r)
	storetest.Must(t, err)
	return h
}

func wantHeld(t *testing.T, s *store) {
	t.Helper()
	if _, err := s.Acquire(t.Context(), request(driver.ExclusiveLimit)); !errors.Is(err, driver.ErrHeld) {
		t.Fatalf("Acquire = %v, want %v", err, driver.ErrHeld)
	}
}

func mustInspect(t *testing.T, s *store) driver.LockInfo {
	t.Helper()
	info, err := inspect(s.path("job"))
	storetest.Must(t, err)
	return info
}

// rewrite changes each entry in the file.
func rewrite(t *testing.T, s *store, change func(*entry)) {
	t.Helper()
	f, err := s.update(t.Context(), "job", nil, nil, func(q *queue) (err error) {
		for _, e := range q.entries {
			change(e)
			err = errors.Join(err, q.file.writeEntry(e))
		}
		return err
	})
	s.putIdle("job", f)
	storetest.Must(t, err)
}
