package quorum

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/holdfast-go/holdfast/driver"
)

// List implements [driver.Store]. It reports each owner that may have a majority, counting members that do not
// respond in its favor. Waiters are not reported. It reports a pause if that keeps a majority from granting locks.
func (s *store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		lists := make([][]driver.LockInfo, len(s.members))
		pauses := make([]*driver.PausedError, len(s.members))
		v := votes(gather(ctx, len(s.members), func(ctx context.Context, i int) error {
			for info, err := range s.members[i].List(ctx, prefix, exact) {
				switch {
				case err != nil:
					lists[i] = nil
					return err
				case info.Pause != nil:
					pauses[i] = info.Pause
				default:
					lists[i] = append(lists[i], info)
				}
			}
			return nil
		}))
		if v.count(nil) < v.majority() {
			yield(driver.LockInfo{}, v.noMajority())
			return
		}

		needed := v.majority() - (len(v) - v.count(nil))
		parts := map[[2]string]int{} // by name and owner
		holders := map[string][]driver.Contender{}
		for _, info := range slices.Concat(lists...) {
			for _, c := range info.Holders {
				key := [2]string{info.Name, c.Owner}
				parts[key]++
				if parts[key] == needed {
					c.Token = 0
					holders[info.Name] = append(holders[info.Name], c)
				}
			}
		}
		for _, name := range slices.Sorted(maps.Keys(holders)) {
			if !yield(driver.LockInfo{Name: name, Holders: holders[name]}, nil) {
				return
			}
		}
		if pause := majorityPause(pauses, v); pause != nil {
			yield(driver.LockInfo{Pause: pause}, nil)
		}
	}
}

// majorityPause returns the member's pause that must end before a majority can grant locks, or nil if one already can.
// Members without a pause have a nil entry, and a majority must have responded in v.
func majorityPause(pauses []*driver.PausedError, v votes) *driver.PausedError {
	pauses = slices.DeleteFunc(pauses, func(p *driver.PausedError) bool { return p == nil })
	granting := v.count(nil) - len(pauses)
	missing := v.majority() - granting
	if missing <= 0 {
		return nil
	}
	slices.SortFunc(pauses, func(a, b *driver.PausedError) int { return cmp.Compare(a.Remaining, b.Remaining) })
	return pauses[missing-1]
}
