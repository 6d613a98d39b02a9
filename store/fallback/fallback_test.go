package fallback_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/fallback"
	"github.com/holdfast-go/holdfast/store/memlock"
)

const down = "down"

func TestMain(m *testing.M) {
	proctest.ClearSettings()
	primary, secondary, dead := memlock.New(), memlock.New(), holdfasttest.New()
	dead.SetDown(true)
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		if url == down {
			return fallback.New(dead, secondary), nil
		}
		return fallback.New(primary, secondary), nil
	})
}

func TestConformance(t *testing.T) {
	tier.Slow(t)
	drivertest.Run(t, drivertest.Server{OneProcess: true})
}

func TestConformanceDuringOutage(t *testing.T) {
	tier.Slow(t)
	drivertest.Run(t, drivertest.Server{URL: down, OneProcess: true})
}

func open(t *testing.T, primary, secondary driver.Store) *holdfast.Client {
	c, err := holdfast.New(fallback.New(primary, secondary), &holdfast.Options{TTL: 3 * time.Second})
	storetest.Must(t, err)
	return c
}

func acquire(t *testing.T, c *holdfast.Client, class driver.Class) *holdfast.Lease {
	t.Helper()
	l, err := c.Acquire(t.Context(), "job", holdfast.Wait(0))
	storetest.Must(t, err)
	if l.Class() != class || l.Token() != 0 {
		t.Errorf("class %s, want %s; token %d", l.Class(), class, l.Token())
	}
	return l
}

// incomparable is a store whose type is not comparable.
type incomparable struct {
	driver.Store
	_ []int
}

func TestSecondaryStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary, secondary := holdfasttest.New(), incomparable{Store: memlock.New()}
		a, b := open(t, primary, secondary), open(t, primary, secondary)
		defer a.Close()
		defer b.Close()

		old := acquire(t, a, driver.ClassSession)
		if _, err := b.Acquire(t.Context(), "job", holdfast.Wait(0)); !errors.Is(err, holdfast.ErrHeld) {
			t.Errorf("Acquire of a held lock: %v", err)
		}
		primary.SetDown(true)
		acquire(t, b, driver.ClassSession).Release() // the documented overlap when an outage begins
		<-old.Context().Done()
		l := acquire(t, b, driver.ClassSession)
		if _, err := a.Acquire(t.Context(), "job", holdfast.Wait(0)); !errors.Is(err, holdfast.ErrHeld) {
			t.Errorf("Acquire of a lock held in the secondary store: %v", err)
		}
		time.Sleep(10 * time.Second)
		if !l.Valid() {
			t.Error("the secondary store's lease was not renewed")
		}

		primary.SetDown(false)
		time.Sleep(2 * time.Second)
		again := acquire(t, a, driver.ClassSession) // the documented overlap when an outage ends
		if !l.Valid() {
			t.Error("the secondary store's lease ended when the primary recovered")
		}
		l.Release()
		again.Release()
	})
}

func TestFailOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary := holdfasttest.New()
		primary.SetDown(true)
		a, b := open(t, primary, fallback.None), open(t, primary, fallback.None)
		defer a.Close()
		defer b.Close()
		acquire(t, a, fallback.Unlocked)
		acquire(t, b, fallback.Unlocked)
		primary.SetDown(false)
		time.Sleep(2 * time.Second)
		if err := b.Do(context.Background(), "other", func(ctx context.Context) error {
			if class := holdfast.FromContext(ctx).Class(); class != driver.ClassSession {
				t.Errorf("class %s after the store recovered", class)
			}
			return nil
		}); err != nil {
			t.Error(err)
		}
	})
}

// remote is a store with a limited batch size whose renewals can be made to hang.
type remote struct {
	*holdfasttest.Store
	batch int
	hung  atomic.Bool
}

func (s *remote) Info() driver.Info {
	info := s.Store.Info()
	info.MaxRenewBatch = s.batch
	return info
}

func (s *remote) Renew(ctx context.Context, holds []*driver.Hold) []error {
	if s.hung.Load() {
		<-ctx.Done()
	}
	if ctx.Err() != nil {
		return slices.Repeat([]error{driver.ErrUnavailable}, len(holds))
	}
	return s.Store.Renew(ctx, holds[:min(len(holds), s.batch)])
}

// The primary store is down at startup, so its batch size is unknown when the client is created.
func TestRenewAfterOpenLazy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary, secondary := &remote{Store: holdfasttest.New(), batch: 1}, &remote{Store: holdfasttest.New(), batch: 9}
		var up atomic.Bool
		later, err := holdfast.OpenLazy(t.Context(), func(context.Context) (driver.Store, error) {
			if !up.Load() {
				return nil, driver.ErrUnavailable
			}
			return primary, nil
		})
		storetest.Must(t, err)
		c := open(t, later, secondary)
		defer c.Close()
		kept := acquire(t, c, driver.ClassSession) // in the secondary store
		up.Store(true)
		time.Sleep(2 * time.Second)
		leases := map[string]*holdfast.Lease{}
		for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
			if leases[name], err = c.Acquire(t.Context(), name); err != nil {
				t.Fatal(err)
			}
		}
		for name := range leases {
			if name != "a" {
				primary.Lose(name)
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
		primary.hung.Store(true)
		time.Sleep(10 * time.Second)
		if leases["a"].Valid() || !kept.Valid() {
			t.Error("validity with an unresponsive primary, want false true:", leases["a"].Valid(), kept.Valid())
		}
	})
}

func TestFailOpenSerializesLocalWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary := holdfasttest.New()
		c := open(t, primary, fallback.None)
		defer c.Close()
		var running atomic.Int32
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				err := c.Do(t.Context(), "job", func(context.Context) error {
					primary.SetDown(true) // the first holder's lease comes from the primary
					defer running.Add(-1)
					if running.Add(1) > 1 {
						t.Error("two goroutines hold the lock")
					}
					time.Sleep(50 * time.Millisecond)
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	})
}

func TestPastOutageDoesNotSkipLocking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary := slowStore{holdfasttest.New()}
		c := open(t, primary, fallback.None)
		defer c.Close()
		primary.SetDown(true)
		acquire(t, c, fallback.Unlocked).Release()
		primary.SetDown(false)
		time.Sleep(10 * time.Second)
		var wg sync.WaitGroup
		for i := range 10 {
			wg.Go(func() {
				_ = c.Do(t.Context(), strconv.Itoa(i), func(ctx context.Context) error {
					if holdfast.FromContext(ctx).Class() == fallback.Unlocked {
						t.Error("ran without a lock although the primary store is healthy")
					}
					return nil
				})
			})
		}
		wg.Wait()
	})
}

// slowStore adds network latency.
type slowStore struct{ *holdfasttest.Store }

func (s slowStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	time.Sleep(time.Millisecond)
	return s.Store.Acquire(ctx, r)
}

func (s slowStore) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	time.Sleep(time.Millisecond)
	return s.Store.Release(ctx, h, delay)
}

// A store such as ZooKeeper keeps a queue entry alive until Release is called, so an outage must not skip that call.
func TestWaitAbandonedDuringOutageIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary := holdfasttest.New()
		var released sync.Map // by owner
		watched := &storetest.Fake{Store: primary}
		watched.ReleaseFunc = func(ctx context.Context, h *driver.Hold, delay time.Duration) error {
			released.Store(h.Owner, true)
			return primary.Release(ctx, h, delay)
		}
		c := open(t, watched, fallback.None)
		defer c.Close()
		defer acquire(t, c, driver.ClassSession).Release()
		r := driver.Request{
			Name: "job", Owner: strings.Repeat("w", driver.OwnerLen), TTL: time.Minute, Wait: true, Limit: 1,
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Store().Acquire(ctx, &r); !errors.Is(err, driver.ErrHeld) {
			t.Fatalf("Acquire = %v, want ErrHeld", err)
		}

		primary.SetDown(true)
		storetest.Must(t, c.Do(t.Context(), "detect outage", func(context.Context) error { return nil }))
		_ = c.Store().Release(t.Context(), &driver.Hold{Request: r}, 0)
		synctest.Wait()
		if _, ok := released.Load(r.Owner); !ok {
			t.Error("the queue entry was not released in the primary store")
		}
	})
}
