package zklock

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestNodeNames(t *testing.T) {
	first := newNodePrefix(driver.SharedLimit) + "0000000007"
	overflowed := newNodePrefix(driver.SharedLimit) + "-2147483648"
	q := newQueue("/dir", []string{overflowed, "unrelated", first})
	if want := (entry{"/dir/" + first, driver.SharedLimit, 7}); len(q) != 2 || q[0] != want {
		t.Errorf("queue = %+v, want two entries starting with %+v", q, want)
	}
}

// The figure is from docs/stores/zookeeper.md.
func TestCapacityWithLongestNames(t *testing.T) {
	s := &store{root: "/holdfast"}
	for length := 1; length <= driver.MaxNameLen; length++ {
		c := contender{prefix: s.dir(strings.Repeat("x", length)) + "/" + newNodePrefix(driver.MaxLimit)}
		if capacity := maxSessionBytes / c.size(); capacity < 10_000 {
			t.Fatalf("a session has room for only %d locks with names of %d bytes", capacity, length)
		}
	}
}

// TestWindow deletes every subset of the entries ahead of a waiter, in every queue of a given length. The waiter must
// never take the lock too early, nor keep waiting when it could.
func TestWindow(t *testing.T) {
	for _, test := range []struct {
		length int
		limits []int
	}{
		{6, []int{driver.SharedLimit, 1, 2, 3}},
		{9, []int{driver.SharedLimit, 2}}, // long enough for an incomplete window
	} {
		for _, q := range allQueues(test.length, test.limits) {
			if q.lastHolds() {
				continue
			}
			w := q.window()
			for deleted := range 1 << (len(q) - 1) {
				checkWindow(t, q, w, func(e entry) bool { return deleted>>e.sequence&1 == 1 })
			}
		}
	}
}

func allQueues(length int, limits []int) []queue {
	if length == 0 {
		return []queue{nil}
	}
	var all []queue
	for _, q := range allQueues(length-1, limits) {
		for _, limit := range limits {
			e := entry{path: strconv.Itoa(len(q)), limit: limit, sequence: uint32(len(q))}
			all = append(all, append(slices.Clone(q), e))
		}
	}
	return all
}

func checkWindow(t *testing.T, q queue, w *window, isDeleted func(entry) bool) {
	holds := slices.DeleteFunc(slices.Clone(q), isDeleted).lastHolds()
	remaining := slices.DeleteFunc(slices.Clone(w.entries), isDeleted)
	check := func(released bool) {
		if v := w.judge(remaining, released); v == granted && !holds || v == blocked && holds {
			t.Fatalf("queue %v, window %+v, remaining %v, released %v: wrong verdict %d", q, w, remaining, released, v)
		}
	}
	check(false)
	for _, e := range w.entries {
		// An entry can have been released only if it could hold the lock.
		ahead := slices.DeleteFunc(slices.Clone(q[:e.sequence]), isDeleted)
		if isDeleted(e) && append(ahead, e).lastHolds() {
			check(true)
		}
	}
}

func TestWindowDoesNotGrowWithQueue(t *testing.T) {
	for limit, want := range map[int]int{driver.SharedLimit: 2, 1: 2, 5: 11} {
		q := queue{{limit: max(limit, 1)}}
		for i := range 1000 {
			q = append(q, entry{path: strconv.Itoa(i), limit: limit})
		}
		if got := len(q.window().entries); got != want {
			t.Errorf("limit %d: the window has %d entries, want %d", limit, got, want)
		}
	}
}
