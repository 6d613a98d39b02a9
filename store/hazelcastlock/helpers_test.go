//go:build integration

package hazelcastlock

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver"
)

func TestMain(m *testing.M) {
	drivertest.Main(m, func(url string, ttl time.Duration) (driver.Store, error) {
		return OpenStore(context.Background(), url, ttl)
	})
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func wantError(t *testing.T, op string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %v", op, err, want)
	}
}

// retry calls f until it returns anything but ErrUnavailable.
func retry(f func() error) (err error) {
	_ = testserver.WaitFor("the store responds", func() bool {
		err = f()
		return !errors.Is(err, driver.ErrUnavailable)
	})
	return err
}

// openStore opens a store with the default TTL for the duration of the test.
func openStore(tb testing.TB, url string) (s driver.Store) {
	tb.Helper()
	check(tb, retry(func() (err error) {
		s, err = OpenStore(tb.Context(), url, 0)
		return err
	}))
	tb.Cleanup(func() { _ = s.Close() })
	return s
}

// waitRequest returns a blocking request with a new owner, for a lock that is private to the test.
func waitRequest(tb testing.TB, name string) *driver.Request {
	return &driver.Request{
		Name: tb.Name() + "/" + name, Owner: "a_b-c_" + rand.Text()[:26], TTL: driver.DefaultTTL, Wait: true,
	}
}

// acquire obtains a lock. It gives up before a session would expire, so that expiry cannot hide a leaked lock.
func acquire(tb testing.TB, s driver.Store, r *driver.Request) *driver.Hold {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), driver.DefaultTTL-5*time.Second)
	defer cancel()
	for {
		h, err := s.Acquire(ctx, r)
		if !errors.Is(err, driver.ErrUnavailable) || !driver.SleepJitter(ctx, 50*time.Millisecond) {
			check(tb, err)
			return h
		}
	}
}

func renew(t *testing.T, s driver.Store, h *driver.Hold) error {
	return s.Renew(t.Context(), []*driver.Hold{h})[0]
}

func newRelay(t *testing.T, target string) *testserver.Relay {
	t.Helper()
	relay, err := testserver.NewRelay(target)
	check(t, err)
	t.Cleanup(relay.Close)
	return relay
}

// shortContext returns a context that expires long before a delayed request is delivered.
func shortContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}
