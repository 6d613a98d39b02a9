package kubelock

import (
	"math/rand/v2"
	"testing"
	"time"
)

// TestOneWrongClock gives one clock a random error at the renewal and another at the check.
func TestOneWrongClock(t *testing.T) {
	read := func(at, clientError, serverError time.Duration) *reading {
		now := time.Unix(1_800_000_000, 0).Add(at)
		date := now.Add(serverError).Truncate(time.Second)
		return &reading{client: now.Add(clientError), serverMin: date, serverMax: date.Add(time.Second)}
	}
	duration := func() time.Duration { return rand.N(time.Second << rand.N(16)).Round(time.Microsecond) }
	offset := func() time.Duration { return duration() * time.Duration(1-2*rand.N(2)) }
	for range 100_000 {
		const holder, contender, server = 0, 1, 2
		var before, after [3]time.Duration
		wrong := rand.N(3)
		before[wrong], after[wrong] = offset(), offset()
		start, ttl, age := duration(), duration(), duration()
		e := &entry{expiry: newExpiry(read(start, before[holder], before[server]), ttl)}
		now := read(start+age, after[contender], after[server])
		if got := e.expiry.remaining(now); got < ttl-age {
			t.Fatalf("TTL %v, age %v, errors %v and %v: remaining = %v", ttl, age, before, after, got)
		}
		if got := e.expiry.remaining(read(start+age, before[holder], before[server])); got > ttl-age+2*time.Second {
			t.Fatalf("TTL %v, age %v, consistent clocks: remaining = %v", ttl, age, got)
		}

		nextTTL := duration()
		next := (&observer{}).extend(e, now, nextTTL)
		left := micros(next.duration)
		if next.client == e.expiry.client && next.server == e.expiry.server && next.duration == e.expiry.duration {
			left -= age
		}
		if left < max(nextTTL, ttl-age) || len(next.String()) != len(e.expiry.String()) {
			t.Fatalf("TTL %v, age %v, errors %v and %v: renewal for %v leaves %v", ttl, age, before, after, nextTTL, left)
		}
	}
}
