package expiry

import (
	"math/rand/v2"
	"testing"
	"time"
)

// TestOneWrongClock gives one clock a random error at the renewal and another at the check.
func TestOneWrongClock(t *testing.T) {
	read := func(at, clientError, serverError time.Duration) *Reading {
		now := time.Unix(1_800_000_000, 0).Add(at)
		date := now.Add(serverError).Truncate(time.Second)
		return &Reading{Client: now.Add(clientError), ServerMin: date, ServerMax: date.Add(time.Second)}
	}
	duration := func() time.Duration { return rand.N(time.Second << rand.N(16)).Round(time.Microsecond) }
	offset := func() time.Duration { return duration() * time.Duration(1-2*rand.N(2)) }
	for range 100_000 {
		const holder, contender, server = 0, 1, 2
		var before, after [3]time.Duration
		wrong := rand.N(3)
		before[wrong], after[wrong] = offset(), offset()
		start, ttl, age := duration(), duration(), duration()
		e := New(read(start, before[holder], before[server]), ttl)
		now := read(start+age, after[contender], after[server])
		if got := e.Remaining(now); got < ttl-age {
			t.Fatalf("TTL %v, age %v, errors %v and %v: remaining = %v", ttl, age, before, after, got)
		}
		if got := e.Remaining(read(start+age, before[holder], before[server])); got > ttl-age+2*time.Second {
			t.Fatalf("TTL %v, age %v, consistent clocks: remaining = %v", ttl, age, got)
		}

		nextTTL := duration()
		next := new(Observer).Extend(e, now, nextTTL)
		left := micros(next.duration)
		if next.client == e.client && next.server == e.server && next.duration == e.duration {
			left -= age
		}
		if left < max(nextTTL, ttl-age) || len(next.String()) != len(e.String()) {
			t.Fatalf("TTL %v, age %v, errors %v and %v: renewal for %v leaves %v", ttl, age, before, after, nextTTL, left)
		}
	}
}
