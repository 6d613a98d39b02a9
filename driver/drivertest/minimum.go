package drivertest

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

// minimumHoldTimeSurvivesExit is a script that runs a short job. Its lock must not last for the whole TTL either, which
// on most stores is longer than the wait.
func minimumHoldTimeSurvivesExit(t *test) {
	script, other := t.publicClient(), t.client()
	start := time.Now()
	t.check("Release", t.lease(script, "job", holdfast.HoldAtLeast(t.TTL)).Release())
	t.check("Close", script.Close())
	next := t.mustAcquire(other, "job", 1)
	t.wantElapsed(start, t.TTL)
	t.mustRelease(other, next)
}

// minimumHoldTimeBindsEarlierWaiter has a waiter that joins the queue long before the holder records its minimum.
func minimumHoldTimeBindsEarlierWaiter(t *test) {
	script, other := t.publicClient(), t.client()
	minimum := t.TTL / 2
	blocker := t.mustAcquire(other, "later", 1)
	t.Go(func() {
		// AcquireAll records the minimum only when it has both locks.
		leases, err := script.AcquireAll(t.ctx, []string{t.prefix + "job", blocker.Name}, holdfast.HoldAtLeast(minimum))
		t.check("AcquireAll", err)
		t.check("Release", leases.Release())
		t.check("Close", script.Close())
	})
	t.awaitWaiters(other, "later", 1)
	granted := t.acquireAsync(t.ctx, other, "job", 1)
	t.awaitWaiters(other, "job", 1)
	t.sleep(3 * minimum / 2)

	start := time.Now()
	t.mustRelease(other, blocker)
	next := t.awaitGrant(granted, "the waiter")
	t.wantElapsed(start, minimum)
	t.mustRelease(other, next)
}

// minimumHoldTimeCanBeBroken breaks the lock of a job that is still running, and then of one whose client has closed.
func minimumHoldTimeCanBeBroken(t *test) {
	script, operator := t.publicClient(), t.publicClient()
	wantBreakToFree := func(name string, wantRetired bool) {
		if _, err := operator.TryAcquire(t.ctx, t.prefix+name); !errors.Is(err, driver.ErrHeld) {
			t.Fatalf("TryAcquire of %s = %v, want %v", name, err, driver.ErrHeld)
		}
		lock, err := operator.Inspect(t.ctx, t.prefix+name)
		t.check("Inspect", err)
		if len(lock.Holders) != 1 {
			t.Fatalf("holders of %s = %+v, want one", name, lock.Holders)
		}
		holder := lock.Holders[0]
		if !strings.HasPrefix(holder.Label, "script") || driver.IsRetired(holder.Owner) != wantRetired {
			t.Errorf("holder of %s = %+v, want the script, with IsRetired(Owner) == %t", name, holder, wantRetired)
		}
		t.check("Break", operator.Break(t.ctx, lock.Name, holder.Owner, ""))
		t.check("Release", t.lease(operator, name).Release())
	}
	opts := []holdfast.AcquireOption{holdfast.HoldAtLeast(longTTL), holdfast.Label("script")}

	running := t.lease(script, "running", opts...)
	wantBreakToFree("running", false)
	_ = running.Release() // it has been lost

	t.check("Release", t.lease(script, "finished", opts...).Release())
	t.check("Close", script.Close())
	wantBreakToFree("finished", true)
}

// minimumHoldTimeNeedsWorkToBegin has AcquireAll record its minimums and start over, and then record them and fail.
// Neither attempt may leave a lock taken, or a job would be skipped although it has not run.
func minimumHoldTimeNeedsWorkToBegin(t *test) {
	store := &misreportedMinimums{Store: t.openStore(t.URL, t.requestTTL), name: t.prefix + "b"}
	locks, other := t.publicClientOf(store, holdfast.Options{TTL: t.requestTTL}), t.client()

	names := []string{t.prefix + "a", t.prefix + "b"}
	_, err := locks.AcquireAll(t.ctx, names, holdfast.HoldAtLeast(longTTL), holdfast.Wait(t.waitTimeout))
	if !errors.Is(err, errMinimumRefused) {
		t.Fatalf("AcquireAll = %v, want it to start over at once and then fail with %v", err, errMinimumRefused)
	}
	t.mustRelease(other, t.mustAcquire(other, "a", 1), t.mustAcquire(other, "b", 1))
}

var errMinimumRefused = errors.New("the minimum was refused by the test")

// misreportedMinimums records each minimum hold time of the named lock, but then reports a failure: ErrLost to the
// first owner, and errMinimumRefused to any other.
type misreportedMinimums struct {
	driver.Store
	name string

	once       sync.Once
	firstOwner string
}

func (s *misreportedMinimums) Renew(ctx context.Context, holds []*driver.Hold) []error {
	errs := s.Store.Renew(ctx, holds)
	h := holds[0]
	isMinimum := h.MinimumEnd != 0 || h.TTL >= longTTL
	if h.Name != s.name || !isMinimum || errs[0] != nil {
		return errs
	}
	s.once.Do(func() { s.firstOwner = h.Owner })
	if h.Owner == s.firstOwner {
		return []error{driver.ErrLost}
	}
	return []error{errMinimumRefused}
}
