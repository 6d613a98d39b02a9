// Package expiry lets clients expire each other's holds, for drivers of HTTP servers that have conditional writes but
// expire nothing themselves.
//
// The driver stores a [Stamp] with each hold and replaces it at every renewal. Either of two proofs then shows that the
// hold has expired:
//
//   - Observation: an [Observer] has seen the same stamp for its whole duration, on the monotonic clock.
//   - Two ages: the stamp is too old according to both the clients' wall clocks and the server's. This serves a client
//     that has just started. One wrong clock distorts only one age, but two wrong clocks can end a hold early.
//
// A proof concerns one stamp. Before acting on it, write the removal of the hold on the condition that the stamp is
// unchanged. Observe the stamp rather than the version of its record, which other contenders change too.
//
// A driver for such a server should also:
//
//   - Verify when it is opened that the server enforces conditions, since compatible servers may ignore them.
//   - Make each write conditional on as little as possible. If a condition always covers the whole record, let waiters
//     only read, and give each of several holders a record of its own to renew in. A race that the client keeps losing
//     is no outage, so report it as [driver.ErrRefused].
//   - Expect a client library to retry a write, which then fails against its own first attempt. Recognize the write by
//     a nonce, or report the outcome as unknown.
//   - Not use a version as a token unless the server guarantees its order and size. Keep a counter that outlives the
//     lock's record, and read it after creating the record, because the creation may be delayed.
//   - Delete abandoned records, even if all clients are short-lived, or empty them if a deletion cannot be conditional.
//
// This package is not stable: a minor release may change it.
package expiry

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// maxEstimateError bounds the error of an interval measured with two Date headers.
const maxEstimateError = 2 * (time.Second + driver.RequestTimeout)

// Stamp states how long a hold lasts. It is comparable, and no two calls return equal stamps.
type Stamp struct {
	// Times and durations are in microseconds.
	client, server int64 // the start, on the writer's clock and at the latest on the server's
	duration       int64
	ttl            int64 // of the latest request, which may be less than duration
	nonce          int64 // distinguishes each renewal from the last, whatever the clocks do
}

// New returns a stamp that lasts for d from now. A hold that gets it is valid from now.Instant.
func New(now *Reading, d time.Duration) Stamp {
	return Stamp{now.Client.UnixMicro(), now.ServerMax.UnixMicro(), d.Microseconds(), d.Microseconds(), newNonce()}
}

func newNonce() int64 { return rand.Int64N(1e12) }

func micros(n int64) time.Duration { return time.Duration(n) * time.Microsecond }

// Start returns when s began, on its writer's clock.
func (s Stamp) Start() time.Time { return time.UnixMicro(s.client) }

// Duration returns how long s lasts from its start.
func (s Stamp) Duration() time.Duration { return micros(s.duration) }

// TTL returns the TTL of the latest request. It is less than the duration if that request did not extend the hold.
func (s Stamp) TTL() time.Duration { return micros(s.ttl) }

// String returns the stored form. Its length is fixed, so a renewal fits even in a record that is full.
func (s Stamp) String() string {
	return fmt.Sprintf("%017d %017d %016d %016d %012d", s.client, s.server, s.duration, s.ttl, s.nonce)
}

// MarshalText returns the stored form.
func (s Stamp) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText parses the stored form.
func (s *Stamp) UnmarshalText(text []byte) error {
	rest := string(text)
	for _, n := range []*int64{&s.client, &s.server, &s.duration, &s.ttl, &s.nonce} {
		var field string
		var err error
		field, rest, _ = strings.Cut(rest, " ")
		*n, err = strconv.ParseInt(field, 10, 64)
		if err != nil {
			return fmt.Errorf("malformed expiry %q", text)
		}
	}
	return nil
}

// ages returns the time since the start according to the clients' clocks and to the server's, in ascending order.
// One wrong clock can distort only one of them.
func (s Stamp) ages(now *Reading) (smaller, larger time.Duration) {
	client := micros(now.Client.UnixMicro() - s.client)
	server := micros(now.ServerMin.UnixMicro() - s.server)
	return min(client, server), max(client, server)
}

// Remaining returns an upper bound on the time until s expires, provided that at most one clock is wrong. With correct
// clocks, it is too high by up to two seconds plus two round trips. The stamp has expired unless it is positive.
func (s Stamp) Remaining(now *Reading) time.Duration {
	age, other := s.ages(now)
	if age < -max(s.Duration(), maxEstimateError) {
		// An age cannot be negative, so this is the distorted one. Otherwise a holder whose clock is a day ahead could
		// block a scheduled job for a day.
		age = other
	}
	return s.Duration() - age
}

// Observer measures on the monotonic clock how long one lock's holds have gone without a renewal. The zero value is
// ready to use, and it is safe for concurrent use.
type Observer struct {
	mu   sync.Mutex
	seen map[Stamp]driver.Instant
}

// Observe notes stamps that the server has returned, and forgets all others.
func (o *Observer) Observe(stamps []Stamp) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := driver.Now()
	seen := make(map[Stamp]driver.Instant, len(stamps))
	for _, s := range stamps {
		seen[s] = now
		if first, ok := o.seen[s]; ok {
			seen[s] = first
		}
	}
	o.seen = seen
}

// Remaining is like [Stamp.Remaining], but accepts either proof.
func (o *Observer) Remaining(s Stamp, now *Reading) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	left := s.Duration()
	if first, ok := o.seen[s]; ok {
		left -= max(now.Instant.Sub(first), 0)
	}
	return min(left, s.Remaining(now))
}

// Extend returns the stamp for a renewal, which lasts until the later of the expiry of s and now plus ttl.
func (o *Observer) Extend(s Stamp, now *Reading, ttl time.Duration) Stamp {
	next := New(now, max(ttl, o.Remaining(s, now)))
	if _, age := s.ages(now); s.Duration()-max(age, 0) > ttl+maxEstimateError {
		next = s // certainly later; restating it at every renewal would accumulate rounding errors
	}
	next.ttl = ttl.Microseconds()
	next.nonce = newNonce()
	return next
}
