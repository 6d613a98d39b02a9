package quota

import (
	"context"
	"hash/maphash"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

const (
	countTimeout = 5 * time.Minute

	// countPauseFactor keeps a caller that stays at its limit from scanning the store for more than 10% of the time.
	countPauseFactor = 9

	// countPatience is how long a request waits for a count. A single attempt must fit in what is left of its timeout.
	countPatience = driver.RequestTimeout / 4

	sweepInterval = 100 * time.Millisecond
)

var seed = maphash.MakeSeed()

// hash stands in for a name or an owner, which keeps a ledger small however long those are.
func hash(s string) uint64 { return maphash.String(seed, s) }

// A ledger estimates the total size of one account's holds, queue entries or records in the store. It is safe for
// concurrent use.
//
// It knows at once what this daemon adds and removes. It learns of everything else, including what was there before a
// restart, by counting: before its first use, before it refuses a request, whenever this daemon has filled an eighth of
// the room that the previous count left, and when [Meter.Run] asks.
type ledger struct {
	spawn func(func(context.Context)) bool
	scan  func(ctx context.Context, found func(key uint64, i item)) error

	mu        sync.Mutex
	entries   map[uint64]entry
	used      int64 // the sum of the entries' costs
	nextSweep driver.Instant

	counts    uint64 // the number of counts begun
	counted   int64  // used, after the latest count
	ready     bool   // a count has ended, or a request has waited for the first one in vain
	counting  bool
	working   bool           // a goroutine is making the requested counts
	requested chan struct{}  // closed at the end of a count that has not begun yet; nil if none is wanted
	notBefore driver.Instant // when the next count may begin
}

// An item is a hold, a queue entry or a record. The zero value means that there is none.
type item struct {
	size   int64
	expiry driver.Instant
	owner  uint64 // the hash of a hold's owner
}

// An entry is what a ledger knows about one key.
type entry struct {
	item
	asOf         uint64 // the value of ledger.counts when item was last known to be right
	reserved     int64  // the largest size that a request in progress may give the item
	reservations int
}

func (e *entry) cost() int64 { return max(e.size, e.reserved) }

func (l *ledger) total() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sweep()
	return l.used
}

// reserve makes room for the item with the given key to have the given size, unless that would raise the total beyond
// the limit, which a count may change. It may block for twice countPatience. Call free once the outcome has been
// recorded with update.
func (l *ledger) reserve(ctx context.Context, key uint64, size int64, limit func() int64) (free func(), ok bool) {
	l.mu.Lock()
	ready := l.ready
	l.mu.Unlock()
	if !ready {
		l.awaitCount(ctx)
	}
	if !l.tryReserve(key, size, limit()) {
		l.awaitCount(ctx)
		if !l.tryReserve(key, size, limit()) {
			return nil, false
		}
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		e := l.entries[key]
		e.reservations--
		if e.reservations == 0 {
			e.reserved = 0
		}
		l.put(key, e)
	}, true
}

func (l *ledger) tryReserve(key uint64, size, limit int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.used+size > limit {
		l.sweep()
	}
	e := l.entries[key]
	growth := size - e.cost()
	if growth > 0 && l.used+growth > limit {
		return false
	}
	e.reserved = max(e.reserved, size)
	e.reservations++
	l.put(key, e)
	// Other daemons may be filling the same room.
	if growth > 0 && l.used-l.counted > max((limit-l.counted)/8, size) {
		l.requestCountLocked()
	}
	return true
}

// update records what this daemon has done to an item.
func (l *ledger) update(key uint64, change func(old item) item) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.entries[key]
	e.item = change(e.item)
	e.asOf = l.counts
	l.put(key, e)
}

func (l *ledger) set(key uint64, i item) { l.update(key, func(item) item { return i }) }

// put replaces an entry. The caller must hold l.mu.
func (l *ledger) put(key uint64, e entry) {
	old := l.entries[key]
	l.used += e.cost() - old.cost()
	// During a count, an empty entry keeps the scan from bringing back an item that has just been removed.
	if e.cost() == 0 && !l.counting {
		delete(l.entries, key)
	} else {
		l.entries[key] = e
	}
}

// sweep drops the items that have expired, unless it has just done so. The caller must hold l.mu.
func (l *ledger) sweep() {
	now := driver.Now()
	if now < l.nextSweep {
		return
	}
	for key, e := range l.entries {
		if e.size > 0 && e.expiry <= now {
			e.item = item{}
			l.put(key, e)
		}
	}
	l.nextSweep = now.Add(sweepInterval)
}

// awaitCount waits for a count that begins after the call, unless that takes longer than countPatience.
func (l *ledger) awaitCount(ctx context.Context) {
	l.mu.Lock()
	done := l.requestCountLocked()
	dueSoon := l.notBefore.Sub(driver.Now()) < countPatience
	l.mu.Unlock()
	if !dueSoon {
		return
	}
	timer := time.NewTimer(countPatience)
	defer timer.Stop()
	select {
	case <-done:
	case <-ctx.Done():
	case <-timer.C:
		l.mu.Lock()
		defer l.mu.Unlock()
		l.ready = true // a slow store must not delay every request
	}
}

// requestCount returns a channel that is closed at the end of a count that begins after the call.
func (l *ledger) requestCount() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.requestCountLocked()
}

func (l *ledger) requestCountLocked() <-chan struct{} {
	if l.requested == nil {
		l.requested = make(chan struct{})
	}
	if !l.working {
		l.working = l.spawn(l.work)
	}
	return l.requested
}

// work makes counts until no more are requested.
func (l *ledger) work(ctx context.Context) {
	for {
		pause, wanted := l.nextCount()
		if !wanted {
			return
		}
		select {
		case <-time.After(pause):
			l.count(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// nextCount returns how long the next count must wait. If none is wanted, the worker must exit.
func (l *ledger) nextCount() (pause time.Duration, wanted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.working = l.requested != nil
	return l.notBefore.Sub(driver.Now()), l.working
}

// count replaces the items with those in the store, except the ones that this daemon changes in the meantime. A scan
// that fails can only add items.
func (l *ledger) count(ctx context.Context) {
	l.mu.Lock()
	done := l.requested
	l.requested = nil
	l.counts++
	l.counting = true
	l.mu.Unlock()
	defer close(done)

	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	start := driver.Now()
	err := l.scan(ctx, l.found)
	pause := countPauseFactor * driver.Now().Sub(start)
	if err != nil {
		pause = time.Second // a timeout says nothing about the cost of a scan
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.counting = false
	for key, e := range l.entries {
		if err == nil && e.asOf != l.counts {
			e.item = item{}
		}
		l.put(key, e)
	}
	l.sweep()
	l.counted = l.used
	l.ready = true
	l.notBefore = driver.Now().Add(pause)
}

func (l *ledger) found(key uint64, i item) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.entries[key]
	if e.asOf == l.counts {
		return
	}
	e.item = i
	e.asOf = l.counts
	l.put(key, e)
}
