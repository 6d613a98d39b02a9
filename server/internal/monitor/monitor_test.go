package monitor

import (
	"context"
	"iter"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/format"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/service"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// A listedStore takes a fixed time to list a fixed number of locks, and counts the scans.
type listedStore struct {
	driver.Store
	locks    int
	duration time.Duration
	err      error // ends every scan
	scans    atomic.Int32
}

func (s *listedStore) List(ctx context.Context, _ string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		if exact {
			return
		}
		s.scans.Add(1)
		select {
		case <-time.After(s.duration):
		case <-ctx.Done():
			return
		}
		for i := range s.locks {
			if !yield(driver.LockInfo{Name: strconv.Itoa(i), Holders: []driver.Contender{{Owner: "o", Limit: 1}}}, nil) {
				return
			}
		}
		if s.err != nil {
			yield(driver.LockInfo{}, s.err)
		}
	}
}

// startMonitor must be called in a bubble.
func startMonitor(t *testing.T, store *listedStore) *Monitor {
	t.Helper()
	store.Store = memlock.New()
	svc, err := service.New(store, &service.Options{Auth: auth.New(nil, nil)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { svc.Close() })
	m := New(svc, 0)
	svc.Go(m.Run)
	return m
}

func TestLargeStoreIsScannedOnlyOnDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &listedStore{locks: largeStore, duration: 6 * time.Second}
		m := startMonitor(t, store)
		wantScans := func(when string, want int32) {
			t.Helper()
			time.Sleep(20 * time.Minute)
			if got := store.scans.Load(); got != want {
				t.Fatalf("%d scans %s, want %d", got, when, want)
			}
		}
		wantScans("without a reader", 1)
		m.Loads(func(string) bool { return false })
		wantScans("after the metrics were read", 2)
		m.Touch()
		wantScans("after the console was opened", 3)
	})
}

func TestFailingScanOfLargeStoreIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &listedStore{locks: largeStore, duration: time.Minute, err: driver.ErrUnavailable}
		startMonitor(t, store)
		time.Sleep(20 * time.Minute)
		if got := store.scans.Load(); got != 1 {
			t.Errorf("%d scans, want 1", got)
		}
	})
}

func TestUnwatchedScansTakeOnePercentOfTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &listedStore{locks: 10, duration: 6 * time.Second}
		startMonitor(t, store)
		time.Sleep(time.Hour)
		if got := store.scans.Load(); got != 6 {
			t.Errorf("%d scans of 6 s in an hour, want 6", got)
		}
	})
}

// sharedLock returns a lock with the readers numbered from first to last, whose grants have tokens.
func sharedLock(first, last int) *holdfast.LockInfo {
	info := &holdfast.LockInfo{Name: "doc"}
	for i := first; i <= last; i++ {
		reader := holdfast.Contender{Owner: strconv.Itoa(i), Limit: -1, Token: format.PackToken(uint64(i), 0)}
		info.Holders = append(info.Holders, reader)
	}
	return info
}

func TestManyHoldersAreMatchedBetweenSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(nil, 0)
		first := m.observe(sharedLock(1, 100))
		time.Sleep(time.Second)
		next := sharedLock(4, 103)
		next.Holders[0].Owner = driver.NewRetiredOwner() // still matches by token, but has finished
		next.Holders[1].Token = 0                        // still matches by owner
		next.Holders[2].Token = format.PackToken(200, 0) // a new grant to the same owner
		granted := 0
		for _, h := range m.observe(next).Holders {
			if h.Since.After(first.SeenAt) {
				granted++
			}
		}
		if granted != 4 {
			t.Errorf("%d new holders, want 4", granted)
		}
	})
}

// A daemon whose store is another daemon sees no owners if its access token is a viewer's.
func TestWaitersWithoutOwnersKeepTheirOwnTimes(t *testing.T) {
	for _, waiters := range []int{2, 20} { // only the longer queue is indexed
		synctest.Test(t, func(t *testing.T) {
			m := New(nil, 0)
			info := sharedLock(1, 1)
			for i := range waiters {
				age := time.Duration(waiters-i) * time.Minute
				info.Waiters = append(info.Waiters, holdfast.Contender{Label: "worker", Limit: 1, Age: age})
			}
			m.observe(info)
			for i, w := range m.observe(info).Waiters {
				if got, want := time.Since(w.Since), info.Waiters[i].Age; got != want {
					t.Errorf("waiter %d of %d has waited %v, want %v", i+1, waiters, got, want)
				}
			}
		})
	}
}

func TestElectionsAreRecognizedAfterSlashOrColon(t *testing.T) {
	for name, want := range map[string]bool{
		"leader/a": true, "shop/leader/a": true, "shop:leader/a": true, "eu/shop.leader/a/b": false,
		"team-leader/42": false, "team_leader/42": false, "team leader/42": false,
		"cheerleader/leader/a": true, "cheerleader/a": false, "shop/leader": false, "leaderboard/a": false,
	} {
		if got := isElection(name); got != want {
			t.Errorf("isElection(%q) = %v, want %v", name, got, want)
		}
	}
}

func BenchmarkObserve10000Holders(b *testing.B) {
	m := New(nil, 0)
	info := sharedLock(1, 10_000)
	for b.Loop() {
		m.observe(info)
	}
}
