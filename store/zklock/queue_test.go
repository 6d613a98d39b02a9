package zklock

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestNodeNames(t *testing.T) {
	r := &driver.Request{Owner: strings.Repeat("a_", 16), Label: "web1/job,a_b %", Limit: -1}
	first, overflowed := newNodePrefix(r)+"0000000007", newNodePrefix(r)+"-2147483648"
	q := newQueue("/dir", []string{overflowed, "unrelated", first})
	if want := (entry{"/dir/" + first, r.Owner, r.Label, r.Limit, 7}); len(q) != 2 || q[0] != want {
		t.Errorf("queue = %+v, want two entries starting with %+v", q, want)
	}
}

// An entry has blockers exactly if it must wait, and removing any other entries does not unblock it.
func TestBlockers(t *testing.T) {
	const length = 5
	lastHolds := func(q queue) bool { return driver.CountHolders(q, func(e entry) int { return e.limit }) == len(q) }
	for combination := range 1 << (2 * length) {
		q := make(queue, length)
		for i := range q {
			q[i] = entry{path: strconv.Itoa(i), limit: []int{-1, 1, 2, 3}[combination>>(2*i)&3]}
		}
		blockers := q.blockers(length - 1)
		watched := slices.DeleteFunc(slices.Clone(q), func(e entry) bool {
			return e != q[length-1] && !slices.Contains(blockers, e.path)
		})
		if holds := len(blockers) == 0; holds != lastHolds(q) || holds != lastHolds(watched) {
			t.Fatalf("blockers of %+v = %v", q, blockers)
		}
	}
}
