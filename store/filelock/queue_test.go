package filelock

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

func TestBlockersAgreeWithCountHolders(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	limits := []int{driver.SharedLimit, driver.SharedLimit, driver.ExclusiveLimit, 2, 3, 5}
	limitOf := func(e *entry) int { return e.limit }
	for range 20_000 {
		var entries []*entry
		for range 1 + random.N(7) {
			entries = append(entries, &entry{limit: limits[random.N(len(limits))]})
		}
		ahead, last := entries[:len(entries)-1], entries[len(entries)-1]
		found := blockers(ahead, last.limit)
		if holds := driver.CountHolders(entries, limitOf) == len(entries); holds != (len(found) == 0) {
			t.Fatalf("%d blockers among %d entries, but CountHolders says holds = %t", len(found), len(ahead), holds)
		}
		rest := append(slices.Clone(found), last)
		if len(found) > 0 && driver.CountHolders(rest, limitOf) == len(rest) {
			t.Fatalf("a waiter with limit %d could get the lock while its %d blockers stay", last.limit, len(found))
		}
	}
}

// pauseInChange locks the mutex of "job" until resume is called, as a process does that is paused at the wrong moment.
func pauseInChange(t *testing.T, s *store) (resume func()) {
	t.Helper()
	f, err := openFile(s.path("job"), nil)
	storetest.Must(t, err)
	t.Cleanup(func() { _ = f.Close() })
	storetest.Must(t, f.lockMutex(t.Context(), new(turnstile)))
	return func() { f.unlock(mutex) }
}

func TestProcessPausedInAChange(t *testing.T) {
	s := openStore(t, t.TempDir())
	h := mustAcquire(t, s, request(driver.ExclusiveLimit))
	resume := pauseInChange(t, s)

	other := request(driver.ExclusiveLimit)
	other.Name = "other"
	mustAcquire(t, s, other)
	var names []string
	for info, err := range s.List(t.Context(), "", false) {
		storetest.Must(t, err)
		names = append(names, info.Name)
	}
	if want := []string{"job", "other"}; !slices.Equal(names, want) {
		t.Errorf("List = %q, want %q", names, want)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err := s.Acquire(ctx, request(driver.ExclusiveLimit))
	if !errors.Is(err, driver.ErrRefused) || !strings.Contains(err.Error(), "paused") {
		t.Errorf("Acquire = %v, want %v with the cause", err, driver.ErrRefused)
	}
	if err := s.Release(ctx, h, 0); !errors.Is(err, driver.ErrRefused) {
		t.Errorf("Release = %v, want %v", err, driver.ErrRefused)
	}
	resume()
	mustAcquire(t, s, request(driver.ExclusiveLimit)) // the failed release has ended the hold all the same
}

// lostConfirmations applies each renewal, but reports a failure.
type lostConfirmations struct{ driver.Store }

func (s lostConfirmations) Renew(ctx context.Context, holds []*driver.Hold) []error {
	s.Store.Renew(ctx, holds)
	return []error{driver.ErrUnavailable}
}

// A Detach that seems to fail may have given the hold an expiry, so the lease must not go on without a deadline.
func TestFailedDetachGivesLeaseADeadline(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	lease := acquire(t, storetest.NewClient(t, lostConfirmations{openStore(t, dir)}, nil), holdfast.TTL(time.Second))
	if _, ok := lease.Deadline(); ok {
		t.Error("the lease has a deadline before Detach")
	}
	if _, err := lease.Detach(t.Context()); err == nil {
		t.Fatal("Detach succeeded")
	}
	if _, ok := lease.Deadline(); !ok {
		t.Fatal("the lease has no deadline after Detach")
	}
	<-lease.Context().Done()
	storetest.Must(t, acquire(t, openDir(t, dir)).Release())
}

// The pin belongs to the first call, so the hold from the second cannot rely on it.
func TestRetryDoesNotRelyOnAnotherCallsPin(t *testing.T) {
	s := openStore(t, t.TempDir())
	r := request(driver.ExclusiveLimit)
	first, second := mustAcquire(t, s, r), mustAcquire(t, s, r)
	if second.Token != first.Token || second.NoExpiry {
		t.Fatalf("the retry got %+v, want token %d and an expiry", second, first.Token)
	}
	s.closePin(pinOf(first))
	wantHeld(t, s)
}

func TestSecondReleaseSparesChildProcess(t *testing.T) {
	s := openStore(t, t.TempDir())
	h := mustAcquire(t, s, request(driver.ExclusiveLimit))
	child := childWith(pinOf(h).Files())
	end, err := child.StdinPipe()
	storetest.Must(t, errors.Join(err, child.Start(), s.Release(t.Context(), h, 0)))
	defer child.Wait()
	defer end.Close()
	if err := s.Release(t.Context(), h, 0); !errors.Is(err, driver.ErrLost) {
		t.Errorf("second Release = %v, want %v", err, driver.ErrLost)
	}
	wantHeld(t, s)
}

func TestEarlierVersionIsExcluded(t *testing.T) {
	s := openStore(t, t.TempDir())
	path := markerPath(s.path("job"))
	old, err := openFile(path, &s.permissions)
	storetest.Must(t, err)
	_, err = old.WriteString("17\t1\towner\tweb1/backup\tjob\n")
	storetest.Must(t, err)
	if locked, err := old.lock(tryExclusive, byteRange{2, 1}); !locked { // the record of a reader
		t.Fatal(err)
	}
	_, err = s.Acquire(t.Context(), request(driver.SharedLimit))
	if !errors.Is(err, driver.ErrHeld) || !strings.Contains(err.Error(), "web1/backup (an earlier version") {
		t.Fatalf("Acquire = %v, want it to name the earlier version's holder", err)
	}

	time.AfterFunc(50*time.Millisecond, func() { _ = old.Close() }) // it crashes, and leaves its file
	r := detached(time.Hour)
	r.Wait = true
	h := mustAcquire(t, s, r)
	storetest.Must(t, s.Close())
	if f, err := openFile(path, &s.permissions); err == nil {
		_ = f.Close()
		t.Fatal("the earlier version can open the file of a detached hold")
	}

	storetest.Must(t, errors.Join(s.Release(t.Context(), h, 0), s.Close()))
	f, err := openFile(path, &s.permissions)
	storetest.Must(t, err)
	storetest.Must(t, f.Close())
}

// Once its client has closed, a handle may be in use elsewhere.
func TestReleaseAfterCloseSparesAdoptedHold(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := openDir(t, dir)
	handle, err := acquire(t, c, holdfast.TTL(time.Hour)).Detach(t.Context())
	storetest.Must(t, err)
	adopted, err := c.Adopt(t.Context(), handle)
	storetest.Must(t, errors.Join(err, c.Close()))
	_ = adopted.Release() // it has been lost
	wantHeld(t, openStore(t, dir))
}

func TestMinimumHoldTimeCanExceedTheLongestTTL(t *testing.T) {
	const week = 7 * 24 * time.Hour
	dir := t.TempDir()
	c, s := openDir(t, dir), openStore(t, dir)
	lease := acquire(t, c, holdfast.HoldAtLeast(week))
	rewrite(t, s, func(e *entry) {
		if e.keep < week-time.Minute {
			t.Errorf("while the work runs, the file records a minimum of %v, want %v", e.keep, week)
		}
	})
	storetest.Must(t, errors.Join(lease.Release(), c.Close()))
	wantExpiry(t, s, week)
}

// A release wakes all readers at once, and each then changes the file.
func TestCrowdOfReadersInOneProcess(t *testing.T) {
	readers := 200
	if tier.IsLong() {
		readers = 1000
	}
	s := openStore(t, t.TempDir())
	writer := mustAcquire(t, s, request(driver.ExclusiveLimit))
	var failures atomic.Int32
	var wg sync.WaitGroup
	for range readers {
		wg.Go(func() {
			r := request(driver.SharedLimit)
			r.Wait = true
			h, err := s.Acquire(t.Context(), r)
			if err == nil {
				err = s.Release(t.Context(), h, 0)
			}
			if err != nil && failures.Add(1) == 1 {
				t.Error(err)
			}
		})
	}
	storetest.WaitFor(t, "the readers", func() bool { return t.Failed() || len(mustInspect(t, s).Waiters) == readers })
	storetest.Must(t, s.Release(t.Context(), writer, 0))
	wg.Wait()
}
