package drivertest

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/race"
)

// newNameHasOneWinner lets independent clients race at the moments when a lock is created, freed and created again.
// There must never be too many winners. Nor may there be too few, because a scheduled job would then run nowhere.
func newNameHasOneWinner(t *test) {
	var clients []*client
	for range race.Clients {
		clients = append(clients, t.client())
	}
	play := func(scenario func(*round)) func(string) {
		return func(name string) { scenario(&round{t: t, clients: clients, name: name}) }
	}
	// The rarest known faults occur at the first use of a name, so that gets most of the time.
	rounds := slices.Repeat([]func(string){play((*round).raceForFreeLock)}, pick(t, 2, 6))
	rounds = append(rounds, play((*round).raceAgainstRelease), play((*round).raceToQueue))
	race.Repeat(t, pick(t, 2*time.Second, time.Minute), rounds...)
}

// A round is the life of one lock name.
type round struct {
	t       *test
	clients []*client
	name    string

	mu          sync.Mutex
	holders     []holder
	latestToken uint64
}

// A holder is a client with its hold.
type holder struct {
	client *client
	hold   *driver.Hold
}

// raceForFreeLock has every client make one attempt on a lock that has no holders.
func (r *round) raceForFreeLock() {
	limits, want := r.pickLimits()
	start := time.Now()
	race.Run(r.attempts(limits)...)
	elapsed := time.Since(start)

	// On any store, a request that has timed out can leave a hold behind, which then refuses the others.
	inTime := elapsed < cmp.Or(r.t.ContentionTimeout, driver.RequestTimeout)
	if len(r.holders) < want && inTime {
		r.t.Errorf("%q was free, but %d attempts with the limits %v succeeded in %v, want %d",
			r.name, len(r.holders), limits, elapsed, want)
	}
	r.releaseAll()
}

// raceAgainstRelease makes attempts while the only holder leaves, and checks that the lock is free afterwards.
func (r *round) raceAgainstRelease() {
	start := time.Now()
	first := holder{r.clients[0], r.t.mustAcquire(r.clients[0], r.name, driver.ExclusiveLimit)}
	r.admit(first)
	limits, _ := r.pickLimits()
	race.Run(append(r.attempts(limits), func() { r.release(first) })...)
	r.releaseAll()
	if time.Since(start) < driver.RequestTimeout {
		r.raceForFreeLock()
	}
}

// raceToQueue has every client wait for the lock, and hold it briefly.
func (r *round) raceToQueue() {
	// A waiter that missed its wake-up would notice only when it refreshes its entry, after a third of the TTL.
	ctx, cancel := context.WithTimeout(r.t.ctx, driver.DefaultTTL/4)
	defer cancel()
	limits, _ := r.pickLimits()
	var waits []func()
	for i, c := range r.clients {
		waits = append(waits, func() {
			h, err := c.acquire(ctx, c.request(r.t.prefix+r.name, limits[i], true))
			if err != nil {
				r.t.Fatalf("a waiter for %q among the limits %v was not served: %v", r.name, limits, err)
			}
			r.admit(holder{c, h})
			r.t.sleep(time.Millisecond + rand.N(4*time.Millisecond))
			r.release(holder{c, h})
		})
	}
	race.Run(waits...)
}

// pickLimits returns the limit that each client requests, and how many of them must at least get a free lock.
func (r *round) pickLimits() (limits [race.Clients]int, winners int) {
	const shared, exclusive = driver.SharedLimit, driver.ExclusiveLimit
	switch n := rand.N(6); {
	case n == 0 && r.t.info.Semaphores:
		return [...]int{2, 2, 2}, 2
	case n == 1 && r.t.info.Shared:
		return [...]int{shared, shared, shared}, 3
	case n == 2 && r.t.info.Shared:
		return [...]int{shared, exclusive, shared}, 1
	}
	return [...]int{exclusive, exclusive, exclusive}, 1
}

// attempts returns a function for each client, which makes one attempt and keeps the lock if it gets it.
func (r *round) attempts(limits [race.Clients]int) []func() {
	var calls []func()
	for i, c := range r.clients {
		calls = append(calls, func() {
			h := r.t.tryAcquire(c, r.name, limits[i])
			if h != nil {
				r.admit(holder{c, h})
			}
		})
	}
	return calls
}

// admit records a grant, and checks it against the earlier ones.
func (r *round) admit(h holder) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.holders = append(r.holders, h)
	allowed := driver.CountHolders(r.holders, func(h holder) int { return h.hold.Limit })
	if len(r.holders) > allowed {
		r.t.Errorf("%q has %d holders, but their limits allow %d", r.name, len(r.holders), allowed)
	}
	// Holders that share a lock can learn of their grants in any order.
	if r.t.info.Fencing && h.hold.Exclusive() && h.hold.Token <= r.latestToken {
		r.t.Errorf("%q got the token %d after %d", r.name, h.hold.Token, r.latestToken)
	}
	r.latestToken = max(r.latestToken, h.hold.Token)
}

// release forgets h before it releases the lock, because the next grant can overtake the response.
func (r *round) release(h holder) {
	r.mu.Lock()
	r.holders = slices.DeleteFunc(r.holders, func(other holder) bool { return other == h })
	r.mu.Unlock()
	r.t.mustRelease(h.client, h.hold)
}

// releaseAll must not be called during a race.
func (r *round) releaseAll() {
	for _, h := range slices.Clone(r.holders) {
		r.release(h)
	}
}
