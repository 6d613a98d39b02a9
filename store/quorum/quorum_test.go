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
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/memlock"
	"github.com/holdfast-go/holdfast/store/quorum"
)

func TestMain(m *testing.M) {
	proctest.ClearSettings()
	members := []driver.Store{memlock.New(), memlock.New(), memlock.New()}
	drivertest.Main(m, func(string, time.Duration) (driver.Store, error) {
		return quorum.New(context.Background(), members...)
	})
}

func TestConformance(t *testing.T) {
	tier.Slow(t)
	drivertest.Run(t, drivertest.Server{
		OneProcess: true, ContentionTimeout: 64 * time.Millisecond,

		// A quorum gives each attempt a new owner, and cleans up after one that fails.
		Include: func(name string) bool { return name != "Cleanup/RetryReturnsOwnHold" },
	})
}

func open(t *testing.T, members ...driver.Store) *holdfast.Client {
	store, err := quorum.New(t.Context(), members...)
	storetest.Must(t, err)
	c, err := holdfast.New(store, &holdfast.Options{TTL: 10 * time.Second})
	storetest.Must(t, err)
	return c
}

func acquire(t *testing.T, c *holdfast.Client) *holdfast.Lease {
	t.Helper()
	l, err := c.TryAcquire(t.Context(), "job")
	storetest.Must(t, err)
	return l
}

// This test demonstrates why a quorum is best-effort. One member never granted the lock and another loses it, as it
// would in a restart without persistence or a clock jump. Together they form a second majority.
func TestTwoHoldersAfterMemberLosesData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two, three := holdfasttest.New(), holdfasttest.New(), holdfasttest.New()
		a, b := open(t, one, two, three), open(t, one, two, three)
		defer a.Close()
		defer b.Close()
		three.SetDown(true)
		first := acquire(t, a)
		three.SetDown(false)
		two.Lose("job")
		second := acquire(t, b)
		if !first.Valid() || !second.Valid() {
			t.Error("want two valid leases, as documented")
		}
		<-first.Context().Done() // at its next renewal
		if !second.Valid() {
			t.Error("the second lease was lost too")
		}
	})
}

func TestDuplicateMemberIsRejected(t *testing.T) {
	one, two := memlock.New(), memlock.New()
	if _, err := quorum.New(t.Context(), one, two, one); !errors.Is(err, driver.ErrInvalid) {
		t.Error(err)
	}
}

// described returns a member with the given Info.
func described(info driver.Info) driver.Store {
	return &storetest.Fake{Store: memlock.New(), InfoFunc: func() driver.Info { return info }}
}

func TestInfoFollowsWeakestMember(t *testing.T) {
	durable := driver.Info{Grace: time.Minute, Lossless: true}
	volatile := driver.Info{Grace: time.Second, Volatile: "add a disk"}
	for name, c := range map[string]struct{ third, want driver.Info }{
		"Durable":    {durable, durable},
		"Consensus":  {driver.Info{Class: driver.ClassConsensus}, durable},
		"Volatile":   {volatile, volatile},
		"Unopened":   {driver.Info{Unopened: true}, driver.Info{Grace: time.Minute}},
		"Replicated": {driver.Info{AttemptTimeout: time.Hour}, driver.Info{Grace: time.Minute, AttemptTimeout: time.Hour}},
	} {
		locks := open(t, described(durable), described(durable), described(c.third))
		got := locks.Info()
		if got.Grace != c.want.Grace || got.Lossless != c.want.Lossless || got.AttemptTimeout != c.want.AttemptTimeout {
			t.Errorf("%s: Info = %+v, want the Grace, Lossless and AttemptTimeout of %+v", name, got, c.want)
		}
		if got.Volatile != c.want.Volatile {
			t.Errorf("%s: Volatile = %q, want %q", name, got.Volatile, c.want.Volatile)
		}
		locks.Close()
	}
}

func TestTTLRangeSuitsEveryMember(t *testing.T) {
	locks := open(t,
		described(driver.Info{MinTTL: 2 * time.Second}),
		described(driver.Info{MaxTTL: time.Minute}),
		memlock.New())
	if got := locks.Info(); got.MinTTL != 2*time.Second || got.MaxTTL != time.Minute {
		t.Errorf("Info gives TTLs from %v to %v, want from 2s to 1m", got.MinTTL, got.MaxTTL)
	}
}

func TestAcquireAllDoesNotDeadlock(t *testing.T) {
	members := []driver.Store{memlock.New(), memlock.New(), memlock.New()}
	var wg sync.WaitGroup
	rounds := 0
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
				rounds++
				if err := all.Release(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	if wg.Wait(); rounds != 2000 {
		t.Errorf("%d rounds, want 2000", rounds)
	}
}

// slow is a healthy store with high, variable latency.
type slow struct{ driver.Store }

func (s slow) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	retry.SleepJitter(ctx, 200*time.Millisecond)
	return s.Store.Release(ctx, h, delay)
}

func (s slow) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	time.Sleep(rand.N(400 * time.Millisecond))
	return s.Store.Acquire(ctx, r)
}

func TestReleaseWithSlowMemberAndMissingPart(t *testing.T) {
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

func TestHoldIsRepairedOnRecoveredMember(t *testing.T) {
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
					t.Fatal("the repaired part disappeared after an outage of", outage)
				}
				had = has
			}
			if !had {
				t.Error("the hold was not repaired after an outage of", outage)
			}
		})
	}
}

func TestSlowMembersStayAvailable(t *testing.T) {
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
					} else if !errors.Is(err, holdfast.ErrHeld) { // the previous release may still be in flight
						t.Error(err)
						return
					}
				}
			})
		}
		wg.Wait()
	})
}

func TestFailedRequestIsNotAVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two, three := holdfasttest.New(), holdfasttest.New(), holdfasttest.New()
		c := open(t, one, two, three)
		defer c.Close()
		var held []*holdfast.Lease
		for _, member := range []*holdfasttest.Store{one, three} {
			direct, err := holdfast.New(member, nil)
			storetest.Must(t, err)
			defer direct.Close()
			held = append(held, acquire(t, direct))
		}
		two.SetDown(true)
		time.AfterFunc(time.Second, func() { _ = held[0].Release() })
		if l, err := c.Acquire(t.Context(), "job", holdfast.Wait(5*time.Second)); err == nil {
			t.Errorf("acquired %s with one vote out of three", l.Name())
		}
	})
}

func TestCloseKeepsConnectionBoundMemberOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		member := storetest.WithInfo(memlock.New(), func(i *driver.Info) { i.ConnectionBound = true })
		c := open(t, memlock.New(), member, memlock.New())
		lease := acquire(t, c)
		c.Close()
		if member.Closes.Load() > 0 {
			t.Error("the member was closed while its lock was in use")
		}
		lease.Release()
		if member.Closes.Load() == 0 {
			t.Error("the member is still open after the last release")
		}
	})
}

func TestListReportsPauseOfMajority(t *testing.T) {
	a, b, c := holdfasttest.New(), holdfasttest.New(), holdfasttest.New()
	locks := open(t, a, b, c)
	wantPause := func(want time.Duration) {
		t.Helper()
		lock, err := locks.Inspect(t.Context(), "job")
		var got time.Duration
		if lock.Pause != nil {
			got = lock.Pause.Remaining.Round(time.Hour)
		}
		if err != nil || got != want {
			t.Errorf("Inspect reports a pause of %v and the error %v, want %v", got, err, want)
		}
	}
	a.Pause(2 * time.Hour)
	wantPause(0)
	b.Pause(time.Hour)
	wantPause(time.Hour)
	c.SetDown(true)
	wantPause(2 * time.Hour)
}
