package kubelock

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// maxEstimateError bounds the error of an interval measured with two Date headers.
const maxEstimateError = 2 * (time.Second + driver.RequestTimeout)

// expiry states how long an entry lasts. Times and durations are in microseconds.
type expiry struct {
	client, server int64 // the start, on the writer's clock and at the latest on the API server's
	duration       int64
	ttl            int64 // of the latest request, which may be less than duration
	nonce          int64 // distinguishes each renewal from the last, whatever the clocks do
}

func newExpiry(now *reading, d time.Duration) expiry {
	return expiry{now.client.UnixMicro(), now.serverMax.UnixMicro(), d.Microseconds(), d.Microseconds(), newNonce()}
}

func newNonce() int64 { return rand.Int64N(1e12) }

func micros(n int64) time.Duration { return time.Duration(n) * time.Microsecond }

// String returns the stored form. Its length is fixed, so a renewal fits even in a Lease that is full.
func (e expiry) String() string {
	return fmt.Sprintf("%017d %017d %016d %016d %012d", e.client, e.server, e.duration, e.ttl, e.nonce)
}

// ages returns the time since the start according to the clients' clocks and to the API server's, in ascending order.
// One wrong clock can distort only one of them.
func (e expiry) ages(now *reading) (smaller, larger time.Duration) {
	client, server := micros(now.client.UnixMicro()-e.client), micros(now.serverMin.UnixMicro()-e.server)
	return min(client, server), max(client, server)
}

// remaining returns an upper bound on the time until e expires, provided that at most one clock is wrong.
func (e expiry) remaining(now *reading) time.Duration {
	duration := micros(e.duration)
	age, other := e.ages(now)
	if age < -max(duration, maxEstimateError) {
		// An age cannot be negative, so this is the distorted one. Otherwise a holder whose clock is a day ahead could
		// block a scheduled job for a day.
		age = other
	}
	return duration - age
}

// observer measures on the monotonic clock how long a lock's entries have gone without a renewal. It is safe for
// concurrent use.
type observer struct {
	mu   sync.Mutex
	seen map[expiry]driver.Instant
}

// observe notes the entries of r and forgets all others.
func (o *observer) observe(r *record) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now, seen := driver.Now(), make(map[expiry]driver.Instant, len(r.queue))
	for _, e := range r.queue {
		seen[e.expiry] = now
		if first, ok := o.seen[e.expiry]; ok {
			seen[e.expiry] = first
		}
	}
	o.seen = seen
}

// remaining returns the time until e may be removed, either by observation or by the wall clocks.
func (o *observer) remaining(e *entry, now *reading) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	left := micros(e.expiry.duration)
	if first, ok := o.seen[e.expiry]; ok {
		left -= max(now.instant.Sub(first), 0)
	}
	return min(left, e.expiry.remaining(now))
}

// partition separates the entries that are still valid from those that have expired.
func (o *observer) partition(q queue, now *reading) (live, expired queue) {
	for _, e := range q {
		if o.remaining(e, now) > 0 {
			live = append(live, e)
		} else {
			expired = append(expired, e)
		}
	}
	return live, expired
}

// extend returns the later of e's expiry and now plus ttl.
func (o *observer) extend(e *entry, now *reading, ttl time.Duration) expiry {
	next := newExpiry(now, max(ttl, o.remaining(e, now)))
	if _, age := e.expiry.ages(now); micros(e.expiry.duration)-max(age, 0) > ttl+maxEstimateError {
		next = e.expiry // certainly later; restating it at every renewal would accumulate rounding errors
	}
	next.ttl, next.nonce = ttl.Microseconds(), newNonce()
	return next
}
