package leases

import (
	"hash/maphash"
	"sync"

	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// maxEnded is the size of one generation of an endedSet. Both together take about 2 MB.
const maxEnded = 50_000

// An endedSet remembers the grants that this daemon has recently released or found lost, so that it counts no loss for
// a repeated request. The zero value is an empty set.
type endedSet struct {
	mu           sync.Mutex
	newer, older map[uint64]struct{}
}

var endedSeed = maphash.MakeSeed()

func endedKey(caller *auth.Caller, l *Lease) uint64 {
	return maphash.Comparable(endedSeed, [3]string{caller.Name, l.Name(), l.GrantID()})
}

// add records that l has ended, and reports whether it was missing from the set.
func (s *endedSet) add(caller *auth.Caller, l *Lease) bool {
	key := endedKey(caller, l)
	s.mu.Lock()
	defer s.mu.Unlock()
	_, inNewer := s.newer[key]
	_, inOlder := s.older[key]
	if s.newer == nil || len(s.newer) == maxEnded {
		s.older = s.newer
		s.newer = map[uint64]struct{}{}
	}
	s.newer[key] = struct{}{}
	return !inNewer && !inOlder
}

// remove undoes add.
func (s *endedSet) remove(caller *auth.Caller, l *Lease) {
	key := endedKey(caller, l)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.newer, key)
	delete(s.older, key)
}
