//go:build linux

package history

import (
	"cmp"
	"slices"
	"sort"
	"strings"
)

// checkExclusion reports every grant that conflicts with the leases valid at that moment. The holds belong to one lock
// and are sorted by start.
func (c *checker) checkExclusion(holds []*hold) {
	var active []*hold
	for _, h := range holds {
		active = slices.DeleteFunc(active, func(other *hold) bool { return other.end() <= h.At })
		active = append(active, h)
		exceeded := func(other *hold) bool { return other.Limit != Shared && len(active) > other.Limit }
		if !slices.ContainsFunc(active, exceeded) {
			continue
		}
		intervals := make([]string, len(active))
		for i, other := range active {
			intervals[i] = other.String()
		}
		c.violation(Overlap, h.At, "%q\n\t%s", h.Name, strings.Join(intervals, "\n\t"))
	}
}

// checkTokens reports every grant of one lock whose token does not exceed that of an earlier grant. Workers can observe
// concurrent grants in any order, so A counts as earlier than B only if A began before B was requested, or if one of
// them is exclusive and A ended before B began.
func (c *checker) checkTokens(holds []*hold) {
	exclusive := slices.DeleteFunc(slices.Clone(holds), func(h *hold) bool { return h.Limit != 1 })
	begun := newTokenIndex(holds, func(h *hold) Time { return h.At })
	ended := newTokenIndex(holds, (*hold).end)
	exclusiveEnded := newTokenIndex(exclusive, (*hold).end)

	for _, h := range holds {
		conflicting := exclusiveEnded
		if h.Limit == 1 {
			conflicting = ended
		}
		for _, earlier := range []*hold{begun.highestBefore(h.Requested), conflicting.highestBefore(h.At)} {
			if earlier == nil || earlier.Token == 0 {
				continue
			}
			if h.Token < earlier.Token || h.Token == earlier.Token && !h.Adopted {
				c.violation(TokenRegression, h.At, "%q\n\t%v\n\t%v", h.Name, earlier, h)
				break
			}
		}
	}
}

// A tokenIndex is the sequence of record-high tokens, in order of time.
type tokenIndex struct {
	records []*hold
	timeOf  func(*hold) Time
}

func newTokenIndex(holds []*hold, timeOf func(*hold) Time) tokenIndex {
	byTime := func(a, b *hold) int { return cmp.Compare(timeOf(a), timeOf(b)) }
	var records []*hold
	for _, h := range slices.SortedFunc(slices.Values(holds), byTime) {
		if len(records) == 0 || h.Token > records[len(records)-1].Token {
			records = append(records, h)
		}
	}
	return tokenIndex{records, timeOf}
}

// highestBefore returns the hold with the highest token before t, or nil.
func (x tokenIndex) highestBefore(t Time) *hold {
	n := sort.Search(len(x.records), func(i int) bool { return x.timeOf(x.records[i]) >= t })
	if n == 0 {
		return nil
	}
	return x.records[n-1]
}
