package lockset_test

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/lockset"
)

func TestWidth(t *testing.T) {
	for _, c := range []struct {
		cheap bool
		wait  time.Duration
		want  int
	}{
		{false, 0, 1},
		{true, time.Second - 1, 1},
		{false, time.Second, 32},
		{true, time.Second, 128},
	} {
		if got := lockset.Width(&driver.Info{CheapLocks: c.cheap}, c.wait); got != c.want {
			t.Errorf("Width(cheap: %t, %v) = %d, want %d", c.cheap, c.wait, got, c.want)
		}
	}
}

var errFailed = errors.New("failed")

// A fakeSet has indexes as its grants.
type fakeSet struct {
	busy   func(i int) bool
	failAt int // the lock that Wait and Keep fail for

	mu          sync.Mutex
	kept        []int
	tries, open int // open counts the grants that are neither kept nor given back
}

func (s *fakeSet) Wait(i int) error {
	if i == s.failAt {
		return errFailed
	}
	s.kept = append(s.kept, i)
	return nil
}

func (s *fakeSet) Try(i int) (int, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tries++
	if s.busy(i) {
		return 0, false
	}
	s.open++
	return i, true
}

func (s *fakeSet) Keep(_, grant int) error {
	err := s.Wait(grant)
	if err == nil {
		s.GiveBack(grant)
	}
	return err
}

func (s *fakeSet) GiveBack(int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open--
}

func TestEveryGrantIsKeptInOrderOrGivenBack(t *testing.T) {
	const n = 8
	for busyLocks := range 1 << n {
		for failAt := range n + 1 {
			s := &fakeSet{busy: func(i int) bool { return busyLocks>>i&1 == 1 }, failAt: failAt}
			err := lockset.Acquire(t.Context(), s, n, 4)
			want := []int{0, 1, 2, 3, 4, 5, 6, 7}[:failAt]
			if errors.Is(err, errFailed) != (failAt < n) || !slices.Equal(s.kept, want) || s.open != 0 {
				t.Fatalf("busy %08b, failure at %d: kept %v, left %d grants, error %v", busyLocks, failAt, s.kept, s.open, err)
			}
		}
	}
}

func TestBusySetMakesFewTries(t *testing.T) {
	const n, width = 1000, 128
	s := &fakeSet{busy: func(int) bool { return true }, failAt: n}
	if err := lockset.Acquire(t.Context(), s, n, width); err != nil || s.tries > 2*width {
		t.Errorf("Acquire = %v after %d tries, want at most %d", err, s.tries, 2*width)
	}
}

func TestSmallBusySetSoonStopsTrying(t *testing.T) {
	const n = 10
	s := &fakeSet{busy: func(int) bool { return true }, failAt: n}
	if err := lockset.Acquire(t.Context(), s, n, 128); err != nil || s.tries > 11 {
		t.Errorf("Acquire = %v after %d tries, want at most 11", err, s.tries)
	}
}
