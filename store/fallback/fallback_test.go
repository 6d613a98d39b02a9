package fallback_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/store/fallback"
	"github.com/holdfast-go/holdfast/store/memlock"
)

const down = "down"

func TestMain(m *testing.M) {
	first, second, dead := memlock.New(), memlock.New(), holdfasttest.New()
	dead.SetDown(true)
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		if url == down {
			return fallback.New(dead, second), nil
		}
		return fallback.New(first, second), nil
	})
}

func TestSuite(t *testing.T)     { drivertest.Run(t, drivertest.Server{OneProcess: true}) }
func TestSuiteDown(t *testing.T) { drivertest.Run(t, drivertest.Server{URL: down, OneProcess: true}) }

func open(t *testing.T, first, second driver.Store) *holdfast.Client {
	c, err := holdfast.New(fallback.New(first, second), &holdfast.Options{TTL: 3 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func acquire(t *testing.T, c *holdfast.Client, class driver.Class) *holdfast.Lease {
	t.Helper()
	l, err := c.Acquire(t.Context(), "job", holdfast.Wait(0))
	if err != nil {
		t.Fatal(err)
	}
	if l.Class() != class || l.Token() != 0 {
		t.Errorf("class %s, want %s; token %d", l.Class(), class, l.Token())
	}
	return l
}

// plain is a store that cannot be compared.
type plain struct {
	driver.Store
	_ []int
}

func TestSecondStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := holdfasttest.New(), plain{Store: memlock.New()}
		a, b := open(t, first, second), open(t, first, second)
		defer a.Close()
		defer b.Close()

		old := acquire(t, a, driver.ClassB)
		if _, err := b.Acquire(t.Context(), "job", holdfast.Wait(0)); !errors.Is(err, holdfast.ErrHeld) {
			t.Errorf("a name that is held: %v", err)
		}
		first.SetDown(true)
		acquire(t, b, driver.ClassB).Release() // the overlap that the package comment names
		<-old.Context().Done()
		l := acquire(t, b, driver.ClassB)
		if _, err := a.Acquire(t.Context(), "job", holdfast.Wait(0)); !errors.Is(err, holdfast.ErrHeld) {
			t.Errorf("a name that is held in the second store: %v", err)
		}
		time.Sleep(10 * time.Second)
		if !l.Valid() {
			t.Error("the second store's lease was not renewed")
		}

		first.SetDown(false)
		time.Sleep(2 * time.Second)
		again := acquire(t, a, driver.ClassB) // the other overlap
		if !l.Valid() {
			t.Error("the second store's lease ended when the first came back")
		}
		l.Release()
		again.Release()
	})
}

func TestNoLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := holdfasttest.New()
		first.SetDown(true)
		a, b := open(t, first, fallback.None), open(t, first, fallback.None)
		defer a.Close()
		defer b.Close()
		acquire(t, a, fallback.Unlocked)
		acquire(t, b, fallback.Unlocked)
		first.SetDown(false)
		time.Sleep(2 * time.Second)
		if err := b.Do(context.Background(), "other", func(ctx context.Context) error {
			if class := holdfast.FromContext(ctx).Class(); class != driver.ClassB {
				t.Errorf("class %s after the store is back", class)
			}
			return nil
		}); err != nil {
			t.Error(err)
		}
	})
}

// remote is a store that renews so many holds at once, and may be silent.
type remote struct {
	*holdfasttest.Store
	batch  int
	silent atomic.Bool
}

func (s *remote) Info() driver.Info {
	info := s.Store.Info()
	info.MaxRenewBatch = s.batch
	return info
}

func (s *remote) Renew(ctx context.Context, holds []*driver.Hold) []error {
	if s.silent.Load() {
		<-ctx.Done()
	}
	if ctx.Err() != nil {
		return slices.Repeat([]error{driver.ErrUnavailable}, len(holds))
	}
	return s.Store.Renew(ctx, holds[:min(len(holds), s.batch)])
}

// The first store was down at the start, so that nobody knew how many holds it renews at once.
func TestRenewAfterOpenLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second, up := &remote{Store: holdfasttest.New(), batch: 1}, &remote{Store: holdfasttest.New(), batch: 9}, false
		later, err := driver.OpenLazy(t.Context(), func(context.Context) (driver.Store, error) {
			if !up {
				return nil, driver.ErrUnavailable
			}
			return first, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		c := open(t, later, second)
		defer c.Close()
		kept := acquire(t, c, driver.ClassB) // in the second store
		up = true
		time.Sleep(2 * time.Second)
		leases := map[string]*holdfast.Lease{}
		for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
			if leases[name], err = c.Acquire(t.Context(), name); err != nil {
				t.Fatal(err)
			}
		}
		for name := range leases {
			if name != "a" {
				first.Lose(name)
			}
		}
		time.Sleep(2 * time.Second)
		for name, l := range leases {
			if l.Valid() != (name == "a") {
				t.Errorf("%s: valid %t", name, l.Valid())
			}
		}
		if err := errors.Join(kept.Renew(t.Context()), leases["a"].Renew(t.Context())); err != nil {
			t.Error(err)
		}
		first.silent.Store(true)
		time.Sleep(10 * time.Second)
		if leases["a"].Valid() || !kept.Valid() {
			t.Error("a silent store:", leases["a"].Valid(), kept.Valid())
		}
	})
}
