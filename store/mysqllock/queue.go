package mysqllock

import (
	"cmp"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// A key identifies an entry.
type key struct {
	name  string
	owner string
	token uint64 // assigned on arrival: the server's clock in Unix microseconds, or the previous token plus one
}

func keyOf(h *driver.Hold) key { return key{name: h.Name, owner: h.Owner, token: h.Token} }

// An entry is a holder or a waiter: a row of holdfast_queue.
type entry struct {
	key
	ticket int64
	label  string
	limit  int
	expiry int64 // Unix microseconds
	ttl    int64 // microseconds

	now    int64          // the server's clock when the row was read, in Unix microseconds
	readAt driver.Instant // the local clock just before that
}

func (e entry) expiresIn() time.Duration { return time.Duration(e.expiry-e.now) * time.Microsecond }

func (e entry) isExpired() bool { return e.expiry <= e.now }

// awaitsEndOfPause reports whether e joined during a pause that has yet to end, and so cannot have been granted.
// holdfast_join gives such an entry a token from the end of the pause. No row records a grant, so this is the only
// sign. A clock that is behind has the same effect, and the result therefore counts only during a pause.
func (e entry) awaitsEndOfPause() bool { return int64(e.token) > e.now }

// hold returns the grant of r, for an entry that was read as a holder.
func (e entry) hold(r *driver.Request) *driver.Hold {
	sinceExtended := max(r.TTL-e.expiresIn(), 0)
	return &driver.Hold{Request: *r, Token: e.token, ValidFrom: e.readAt.Add(-sinceExtended)}
}

func countHolders(entries []entry) int {
	return driver.CountHolders(entries, func(e entry) int { return e.limit })
}

// micros returns d in microseconds, rounded up.
func micros(d time.Duration) int64 { return (d + time.Microsecond - 1).Microseconds() }

// A front is a snapshot of the first entries of a queue, in arrival order.
type front struct {
	live, expired []entry
	complete      bool       // the queue has no other entries
	lastToken     uint64     // of the last entry, live or expired
	holders       int        // how many of the live entries hold the lock
	eligible      int        // how many would hold it if the expired entries were evicted
	view          *epochView // the one that the read verified, if any
}

func newFront(entries []entry, complete bool) *front {
	f := &front{complete: complete}
	// A renewal that started before an expiry may still be in flight, so an expired entry keeps its place until it is
	// evicted.
	holders := countHolders(entries)
	for i, e := range entries {
		f.lastToken = e.token
		if e.isExpired() {
			f.expired = append(f.expired, e)
			continue
		}
		f.live = append(f.live, e)
		if i < holders {
			f.holders++
		}
	}
	f.eligible = countHolders(f.live)
	return f
}

// refusal returns the reason why a contender behind the holders of f has to wait: the pause if that keeps one of them
// from being granted, and otherwise ErrHeld. It returns nil if f has no live entry.
func (f *front) refusal() error {
	if len(f.live) == 0 {
		return nil
	}
	if pause := f.view.pause(); pause != nil && slices.ContainsFunc(f.live[:f.eligible], entry.awaitsEndOfPause) {
		return pause
	}
	return driver.HeldError(f.live[0].label)
}

// covers reports whether the entry with the given token would be part of f if it existed.
func (f *front) covers(token uint64) bool { return f.complete || token <= f.lastToken }

// index returns the position of an entry in f.live, or -1.
func (f *front) index(k key) int {
	i, found := slices.BinarySearchFunc(f.live, k.token, func(e entry, token uint64) int {
		return cmp.Compare(e.token, token)
	})
	if !found || f.live[i].key != k {
		return -1
	}
	return i
}

// admits reports whether a contender with the given limit, directly behind the live entries, would hold the lock.
func (f *front) admits(limit int) bool {
	return countHolders(append(slices.Clip(f.live), entry{limit: limit})) > len(f.live)
}

// proof returns entries whose existence shows that the waiter e does not hold the lock. They are the nearest ones that
// f has, so that locking them seldom holds up a holder's renewal.
func (f *front) proof(e entry) []entry {
	ahead := f.live
	if position := f.index(e.key); position >= 0 {
		ahead = f.live[:position]
	}
	for n := max(e.limit, 1); n < len(ahead); n *= 2 {
		nearest := &front{live: ahead[len(ahead)-n:]}
		if !nearest.admits(e.limit) {
			return nearest.live
		}
	}
	return ahead
}

// distance returns how many successive groups of holders, and how many waiters, precede the waiter e. Beyond the end
// of f, these are estimates from the tickets.
func (f *front) distance(e entry) (handOffs, waiters int) {
	position := f.index(e.key)
	if position >= 0 {
		return handOffsBefore(f.live, position), position - f.eligible
	}
	first := f.live[0]
	last := f.live[len(f.live)-1]
	// Contenders that left have left gaps in the tickets. Assume that these are as frequent as within f.
	unseen := int(max(e.ticket-last.ticket-1, 0) * int64(len(f.live)) / max(last.ticket-first.ticket+1, 1))
	handOffs = handOffsBefore(append(slices.Clip(f.live), e), len(f.live))
	if e.limit != driver.SharedLimit {
		handOffs += unseen / e.limit
	}
	return handOffs, len(f.live) - f.eligible + unseen
}

// handOffsBefore returns how many successive groups of holders precede the entry at index i.
func handOffsBefore(entries []entry, i int) int {
	handOffs := 0
	for served := countHolders(entries); served <= i; served += countHolders(entries[served:]) {
		handOffs++
	}
	return handOffs
}

// lockInfo describes a lock that has the given live entries, of which there must be at least one.
func lockInfo(live []entry, paused bool) driver.LockInfo {
	holders := countHolders(live)
	if i := slices.IndexFunc(live[:holders], entry.awaitsEndOfPause); paused && i >= 0 {
		holders = i
	}
	contenders := make([]driver.Contender, len(live))
	for i, e := range live {
		contenders[i] = driver.Contender{
			Label:     e.label,
			Owner:     e.owner,
			Limit:     e.limit,
			Age:       time.Duration(max(e.now-int64(e.token), 0)) * time.Microsecond,
			ExpiresIn: e.expiresIn(),
			TTL:       time.Duration(e.ttl) * time.Microsecond,
		}
		// Renew takes a token as proof of a grant, so that of a waiter stays private.
		if i < holders {
			contenders[i].Token = e.token
		}
	}
	return driver.LockInfo{Name: live[0].name, Holders: contenders[:holders:holders], Waiters: contenders[holders:]}
}
