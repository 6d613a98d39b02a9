package quorum

import (
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/holdfast-go/holdfast/driver"
)

// List implements [driver.Store]. A name is held by whom a majority of the members that answer names.
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		votes := map[string]map[string][]driver.Contender{} // by name and owner, from each member
		var last error
		answered := 0
		for _, m := range s.members {
			var err error
			for r, e := range m.List(ctx, prefix, exact) {
				if err = e; err != nil {
					last = err
					break
				}
				if votes[r.Name] == nil {
					votes[r.Name] = map[string][]driver.Contender{}
				}
				for _, p := range r.Holders {
					p.Token = 0
					votes[r.Name][p.Owner] = append(votes[r.Name][p.Owner], p)
				}
			}
			if err == nil {
				answered++
			}
		}
		if answered < s.majority() {
			yield(driver.LockInfo{Name: prefix}, last)
			return
		}
		for _, name := range slices.Sorted(maps.Keys(votes)) {
			r := driver.LockInfo{Name: name}
			for _, owner := range slices.Sorted(maps.Keys(votes[name])) {
				if parties := votes[name][owner]; len(parties) > answered/2 {
					r.Holders = append(r.Holders, parties[0])
				}
			}
			if r.Holders != nil && !yield(r, nil) {
				return
			}
		}
	}
}
