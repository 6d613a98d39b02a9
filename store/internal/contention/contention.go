// Package contention predicts whether a lock has a second contender.
//
// Most locks have none, and a server spends much less on a short request that assumes so. If the assumption is wrong,
// that request leaves the lock as it is, and the driver sends the full one. A wrong prediction thus costs a round trip
// or some CPU time, and is never unsafe.
package contention

import (
	"context"
	"fmt"
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
)

const (
	// memory is how long a lock counts as contended. While it stays busy, hand-offs therefore take no extra round trip.
	memory = time.Minute

	// maxAge is how long a hold is presumed to have no waiters. The cost of releasing a longer one hardly matters.
	maxAge = time.Second
)

var seed = maphash.MakeSeed()

// A Predictor remembers the locks that were contended. Its zero value is ready, and it is safe for concurrent use.
type Predictor struct {
	// Forced predicts no contention, whatever has happened. Tests set it before the first call.
	Forced bool

	notes [1024]atomic.Pointer[note] // by the hash of the name; a newer note replaces an older one
}

// A note says that one lock is contended. It must not apply to the other locks of its slot, or a few thousand contended
// locks would make every lock count as contended.
type note struct {
	hash  uint64 // of the lock's name
	until driver.Instant
}

func (p *Predictor) slot(hash uint64) *atomic.Pointer[note] {
	return &p.notes[hash%uint64(len(p.notes))]
}

// Note records that the named lock is contended, or that a short request for it has failed.
func (p *Predictor) Note(name string) {
	hash := maphash.String(seed, name)
	p.slot(hash).Store(&note{hash, driver.Now().Add(memory)})
}

// Free reports whether to ask for the named lock with a short request.
func (p *Predictor) Free(name string) bool {
	hash := maphash.String(seed, name)
	n := p.slot(hash).Load()
	return n == nil || n.hash != hash || driver.Now() >= n.until || p.Forced
}

// Alone reports whether to release h with a short request, which needs its token.
func (p *Predictor) Alone(h *driver.Hold) bool {
	isRecent := driver.Now().Sub(h.ValidFrom) < maxAge || p.Forced
	return h.Token != 0 && isRecent && p.Free(h.Name)
}

// AfterMiss returns the error to report for a full request that was made with ctx, after a short one in vain. If the
// caller's time has run out, that is no outage: the store has answered once, and one request might have sufficed.
func AfterMiss(ctx context.Context, err error) error {
	if driver.IsOutage(err) && netcall.Interrupted(ctx) {
		return fmt.Errorf("%w: no time was left for a second request: %w", driver.ErrOverloaded, context.Cause(ctx))
	}
	return err
}
