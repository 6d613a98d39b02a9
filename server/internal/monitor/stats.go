package monitor

import (
	"slices"
	"time"
)

const minutesPerDay = 24 * 60

// Minute summarizes all locks over one minute.
type Minute struct {
	Number           int64 // minutes since the Unix epoch
	Sampled          bool  // a listing succeeded, so Holders, Waiters and LongestWait are known
	Holders, Waiters int   // in the minute's last listing
	LongestWait      time.Duration
	Completed        int // holds seen to end; a lower bound
}

// Stats holds the statistics of the last 24 hours.
type Stats struct{ minutes [minutesPerDay]Minute }

// At returns the minute with the given number, and whether there is data for it.
func (s *Stats) At(number int64) (Minute, bool) {
	m := s.minutes[number%minutesPerDay]
	return m, m.Number == number
}

// minute returns the entry for t, replacing the previous day's.
func (s *Stats) minute(t time.Time) *Minute {
	number := t.Unix() / 60
	m := &s.minutes[number%minutesPerDay]
	if m.Number != number {
		*m = Minute{Number: number}
	}
	return m
}

func (s *Stats) sample(locks []*Lock, now time.Time) {
	m := s.minute(now)
	m.Sampled, m.Holders, m.Waiters = true, 0, 0
	for _, l := range locks {
		m.Holders += len(l.Holders)
		if !l.Election() {
			m.Waiters += l.Waiting
		}
		m.LongestWait = max(m.LongestWait, now.Sub(l.WaitingSince(now)))
	}
}

// The median hold time is computed from this many recent holds.
const (
	minSamples = 5
	maxSamples = 32
)

// holdTimes is a sliding window of hold durations.
type holdTimes struct {
	samples      []time.Duration
	cachedMedian time.Duration // 0 if stale
}

func (h *holdTimes) add(d time.Duration) {
	h.samples, h.cachedMedian = appendBounded(h.samples, d, maxSamples), 0
}

// median returns the median duration, or 0 if there are too few samples.
func (h *holdTimes) median() time.Duration {
	if h.cachedMedian == 0 && len(h.samples) >= minSamples {
		h.cachedMedian = max(slices.Sorted(slices.Values(h.samples))[len(h.samples)/2], 1)
	}
	return h.cachedMedian
}

// appendBounded appends v to list, first dropping the oldest element if the list has reached the limit.
func appendBounded[T any](list []T, v T, limit int) []T {
	if len(list) >= limit {
		list = slices.Delete(list, 0, 1)
	}
	return append(list, v)
}
