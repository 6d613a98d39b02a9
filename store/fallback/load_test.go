package fallback_test

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/gate"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/store/fallback"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// lossyStore never responds to the next renewal after drop is set, as when a firewall has dropped its connection.
type lossyStore struct {
	driver.Store
	drop atomic.Bool
}

func (s *lossyStore) Renew(ctx context.Context, holds []*driver.Hold) []error {
	if s.drop.Swap(false) {
		<-ctx.Done()
		return slices.Repeat([]error{driver.ErrUnavailable}, len(holds))
	}
	return s.Store.Renew(ctx, holds)
}

func connectionBound(s driver.Store) *storetest.Fake {
	return storetest.WithInfo(s, func(i *driver.Info) { i.ConnectionBound = true })
}

func TestOnlyConnectionBoundHoldsGoWithoutHedges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary := &lossyStore{Store: memlock.New()}
		c := open(t, primary, connectionBound(memlock.New()))
		defer c.Close()
		l := acquire(t, c, driver.ClassSession)
		primary.drop.Store(true)
		time.Sleep(10 * time.Second)
		if !l.Valid() {
			t.Error("one unanswered renewal cost the lock:", context.Cause(l.Context()))
		}
	})
	synctest.Test(t, func(t *testing.T) {
		lossy := &lossyStore{Store: memlock.New()}
		primary := connectionBound(lossy)
		c := open(t, primary, memlock.New())
		defer c.Close()
		l := acquire(t, c, driver.ClassSession)
		lossy.drop.Store(true)
		<-l.Context().Done()
		if n := primary.Renewals.Load(); n != 1 {
			t.Errorf("a connection-bound hold had %d renewals in flight", n)
		}
	})
}

func TestSilentStoreDoesNotCostTheOthersLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary, secondary := holdfasttest.New(), &remote{Store: holdfasttest.New(), batch: 1000}
		c := open(t, primary, secondary)
		defer c.Close()
		acquireMany := func(prefix string) (leases []*holdfast.Lease) {
			for i := range 200 {
				l, err := c.TryAcquire(t.Context(), prefix+strconv.Itoa(i))
				storetest.Must(t, err)
				leases = append(leases, l)
			}
			return leases
		}
		primary.SetDown(true)
		acquireMany("secondary/")
		primary.SetDown(false)
		time.Sleep(3 * time.Second) // a multiple of the renewal interval, so that the holds share their batches
		leases := acquireMany("primary/")
		time.Sleep(2 * time.Second)

		secondary.hung.Store(true)
		time.Sleep(10 * time.Second)
		if lost := slices.DeleteFunc(leases, (*holdfast.Lease).Valid); len(lost) > 0 {
			t.Errorf("%d locks in the healthy store were lost", len(lost))
		}
	})
}

// gatedStore admits a few acquires at a time over a slow network. It fails one after reset is set.
type gatedStore struct {
	driver.Store
	gate  *gate.Gate
	reset atomic.Bool
}

func (s *gatedStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	var h *driver.Hold
	err := s.gate.Do(ctx, func(ctx context.Context) (err error) {
		time.Sleep(80 * time.Millisecond)
		if s.reset.Swap(false) {
			return driver.ErrUnavailable
		}
		h, err = s.Store.Acquire(ctx, r)
		return err
	})
	return h, err
}

func TestBacklogIsNoOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary := &gatedStore{Store: memlock.New(), gate: gate.New(4, nil)}
		c := open(t, primary, fallback.None)
		defer c.Close()
		primary.reset.Store(true)
		var crowd sync.WaitGroup
		for i := range 100 {
			crowd.Go(func() {
				err := c.Do(t.Context(), strconv.Itoa(i), func(ctx context.Context) error {
					if holdfast.FromContext(ctx).Class() == fallback.Unlocked {
						t.Error("ran without a lock while the primary store was granting others")
					}
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		crowd.Wait()
	})
}

// The store answers everything but one request and the probe, which are stuck behind the other callers' retries.
func TestRefusalsShowThatStoreIsUp(t *testing.T) {
	for refusal, wantUnlocked := range map[error]bool{driver.ErrRefused: false, driver.ErrOverloaded: true} {
		synctest.Test(t, func(t *testing.T) {
			primary := storetest.BeforeAcquire(memlock.New(), func(ctx context.Context, r *driver.Request) error {
				switch r.Name {
				case "refused":
					return refusal
				case "stray":
					return driver.ErrUnavailable
				}
				return storetest.Hang(ctx)
			})
			s := fallback.New(primary, fallback.None)
			defer s.Close()
			time.AfterFunc(100*time.Millisecond, func() { s.Acquire(t.Context(), storetest.Request("refused", time.Minute)) })
			if _, err := s.Acquire(t.Context(), storetest.Request("stray", time.Minute)); (err == nil) != wantUnlocked {
				t.Errorf("beside %v, Acquire = %v", refusal, err)
			}
		})
	}
}
