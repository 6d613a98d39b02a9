package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/store/memlock"
	"github.com/holdfast-go/holdfast/store/quorum"
)

func TestMain(m *testing.M) {
	members := []driver.Store{memlock.New(), memlock.New(), memlock.New()}
	drivertest.Main(m, func(string, time.Duration) (driver.Store, error) {
		return quorum.New(context.Background(), members...)
	})
}

func TestSuite(t *testing.T) { drivertest.Run(t, drivertest.Server{OneProcess: true}) }

func open(t *testing.T, members ...driver.Store) *holdfast.Client {
	store, err := quorum.New(t.Context(), members...)
	if err != nil {
		t.Fatal(err)
	}
	c, err := holdfast.New(store, &holdfast.Options{TTL: 10 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func acquire(t *testing.T, c *holdfast.Client) *holdfast.Lease {
	t.Helper()
	l, err := c.Acquire(t.Context(), "job", holdfast.Wait(0))
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// Why a quorum is class D: one member never had the lock and another forgets it, since it restarts without its data or
// its clock jumps forward. Then two hold the lock at once.
func TestTwoHoldersAfterMemberForgets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two, three := holdfasttest.New(), holdfasttest.New(), holdfasttest.New()
		a, b := open(t, one, two, three), open(t, one, two, three)
		defer a.Close()
		defer b.Close()
		three.SetDown(true)
		first := acquire(t, a)
		synctest.Wait() // three was asked, too
		three.SetDown(false)
		two.Lose("job")
		second := acquire(t, b)
		if !first.Valid() || !second.Valid() {
			t.Error("this is better than its documentation")
		}
		<-first.Context().Done() // at its next renewal
		if !second.Valid() {
			t.Error("the second lost the lock too")
		}
	})
}

func TestOneServerTwice(t *testing.T) {
	one, two := memlock.New(), memlock.New()
	if _, err := quorum.New(t.Context(), one, two, one); !errors.Is(err, driver.ErrInvalid) {
		t.Error(err)
	}
}

// Two programs that want the same names in another order do not wait for each other.
func TestAllNamesInAnyOrder(t *testing.T) {
	members := []driver.Store{memlock.New(), memlock.New(), memlock.New()}
	var wg sync.WaitGroup
	alone := 0
	for _, names := range [][]string{{"a", "b"}, {"b", "a"}} {
		c := open(t, members...)
		defer c.Close()
		wg.Go(func() {
			for range 1000 {
				all, err := c.AcquireAll(t.Context(), names)
				if err != nil {
					t.Error(err)
					return
				}
				alone++
				if err := all.Release(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	if wg.Wait(); alone != 2000 {
		t.Errorf("%d rounds of 2000", alone)
	}
}

// slow is a store that is well but takes its time.
type slow struct{ driver.Store }

func (s slow) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	driver.SleepJitter(ctx, 200*time.Millisecond)
	return s.Store.Release(ctx, h, delay)
}

func (s slow) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	time.Sleep(rand.N(400 * time.Millisecond))
	return s.Store.Acquire(ctx, r)
}

// A member that never had its part does not make a release fail while another one is slow.
func TestReleaseWaitsForWhoDecides(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		third := holdfasttest.New()
		c := open(t, memlock.New(), slow{memlock.New()}, third)
		defer c.Close()
		third.SetDown(true)
		l := acquire(t, c)
		third.SetDown(false)
		if err := l.Release(); err != nil {
			t.Error(err)
		}
	})
}

// A member that was down when a lock was taken gets its part when it is back, and keeps it.
func TestMemberComesBack(t *testing.T) {
	for outage := 10 * time.Second; outage < 14*time.Second; outage += 100 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			one, two, three := holdfasttest.New(), holdfasttest.New(), holdfasttest.New()
			c := open(t, one, two, three)
			defer c.Close()
			three.SetDown(true)
			acquire(t, c)
			time.Sleep(outage)
			three.SetDown(false)
			had := false
			for range 1000 {
				time.Sleep(10 * time.Millisecond)
				has := false
				for range three.List(t.Context(), "job", true) {
					has = true
				}
				if had && !has {
					t.Fatal("the part is gone after an outage of", outage)
				}
				had = has
			}
			if !had {
				t.Error("there is no part after an outage of", outage)
			}
		})
	}
}

// Members that answer late now and then are not all taken for dead.
func TestSlowMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := open(t, slow{memlock.New()}, slow{memlock.New()}, slow{memlock.New()})
		defer c.Close()
		var wg sync.WaitGroup
		for i := range 20 {
			wg.Go(func() {
				for range 50 {
					lease, err := c.Acquire(t.Context(), fmt.Sprint(i), holdfast.Wait(0))
					if err == nil {
						_ = lease.Release()
					} else if !errors.Is(err, holdfast.ErrHeld) { // the release before may be on its way
						t.Error(err)
						return
					}
				}
			})
		}
		wg.Wait()
	})
}

// A member that did not answer has granted nothing, also when it is asked again.
func TestSilentMemberIsNoVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two, three := holdfasttest.New(), holdfasttest.New(), holdfasttest.New()
		c := open(t, one, two, three)
		defer c.Close()
		var held []*holdfast.Lease
		for _, member := range []*holdfasttest.Store{one, three} {
			direct, err := holdfast.New(member, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer direct.Close()
			held = append(held, acquire(t, direct))
		}
		two.SetDown(true)
		time.AfterFunc(time.Second, func() { _ = held[0].Release() })
		if l, err := c.Acquire(t.Context(), "job", holdfast.Wait(5*time.Second)); err == nil {
			t.Errorf("one of three members is enough for %s", l.Name())
		}
	})
}
