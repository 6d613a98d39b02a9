// Package storetest provides the assertions that tests share, and helpers for calling a [driver.Store] directly.
package storetest

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/lazystore"
	"github.com/holdfast-go/holdfast/internal/testserver"
)

// Check stops the test if err is not nil.
func Check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// WantError reports a failure unless err, the result of op, matches want.
func WantError(tb testing.TB, op string, err, want error) {
	tb.Helper()
	if !errors.Is(err, want) {
		tb.Errorf("%s: got %v, want %v", op, err, want)
	}
}

// WaitFor polls until ok returns true, and stops the test if that takes longer than [testserver.WaitTimeout].
func WaitFor(tb testing.TB, what string, ok func() bool) {
	tb.Helper()
	Check(tb, testserver.WaitFor(what, ok))
}

// Retry calls f until it returns anything but ErrUnavailable.
func Retry(f func() error) (err error) {
	_ = testserver.WaitFor("the store responds", func() bool {
		err = f()
		return !errors.Is(err, driver.ErrUnavailable)
	})
	return err
}

// WaitRequest returns a blocking request with a new owner, for a lock that is private to the test.
func WaitRequest(tb testing.TB, name string) *driver.Request {
	return &driver.Request{
		Name: tb.Name() + "/" + name, Owner: "a_b-c_" + rand.Text()[:26], TTL: driver.DefaultTTL, Wait: true,
		Limit: 1,
	}
}

// Acquire obtains a lock. It gives up before a session would expire, so that expiry cannot hide a leaked lock.
func Acquire(tb testing.TB, s driver.Store, r *driver.Request) *driver.Hold {
	tb.Helper()
	h, err := acquire(tb.Context(), s, r)
	Check(tb, err)
	return h
}

func acquire(ctx context.Context, s driver.Store, r *driver.Request) (*driver.Hold, error) {
	ctx, cancel := context.WithTimeout(ctx, driver.DefaultTTL-5*time.Second)
	defer cancel()
	for {
		h, err := s.Acquire(ctx, r)
		if !errors.Is(err, driver.ErrUnavailable) || !retry.SleepJitter(ctx, 50*time.Millisecond) {
			return h, err
		}
	}
}

// Renew renews a single hold.
func Renew(t *testing.T, s driver.Store, h *driver.Hold) error {
	return s.Renew(t.Context(), []*driver.Hold{h})[0]
}

// NewRelay starts a relay to target for the duration of the test.
func NewRelay(t *testing.T, target string) *testserver.Relay {
	t.Helper()
	relay, err := testserver.NewRelay(target)
	Check(t, err)
	t.Cleanup(relay.Close)
	return relay
}

// ShortContext returns a context that expires long before a delayed request is delivered.
func ShortContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

// OpenLate returns a store from [lazystore.Open] that was unavailable at first, and becomes s when it is next used.
// It blocks for a second, until another attempt to open it is due.
func OpenLate(tb testing.TB, s driver.Store) driver.Store {
	tb.Helper()
	down := true
	lazy, err := lazystore.Open(tb.Context(), func(context.Context) (driver.Store, error) {
		if down {
			return nil, driver.ErrUnavailable
		}
		return s, nil
	})
	Check(tb, err)
	down = false
	retry.Sleep(tb.Context(), time.Second)
	return lazy
}
