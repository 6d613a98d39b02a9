package monitor

import "time"

// A [Track] divides the last hour into slots.
const (
	NumSlots     = 120
	SlotDuration = 30 * time.Second
)

// Slot numbers the intervals of [SlotDuration] since the Unix epoch.
type Slot int64

// SlotOf returns the slot that contains t.
func SlotOf(t time.Time) Slot { return Slot(t.UnixNano() / int64(SlotDuration)) }

// Start returns the beginning of the slot.
func (s Slot) Start() time.Time { return time.Unix(0, int64(s)*int64(SlotDuration)) }

// Overlap returns how much of the interval between from and to lies in the slot.
func (s Slot) Overlap(from, to time.Time) time.Duration {
	return max(min(to.Sub(s.Start()), SlotDuration)-max(from.Sub(s.Start()), 0), 0)
}

// Track accumulates holds or waits by slot.
type Track struct {
	Label    string
	earliest time.Time // the start of the earliest interval ever added
	End      time.Time // the end of the latest interval
	latest   Slot
	total    [NumSlots]time.Duration
	longest  [NumSlots]time.Duration // among the intervals that ended in the slot
}

// Add records an interval.
func (t *Track) Add(from, to time.Time) {
	if t.earliest.IsZero() || from.Before(t.earliest) {
		t.earliest = from
	}
	t.End = later(t.End, to)
	last := SlotOf(to)
	for s := max(t.latest, last-NumSlots) + 1; s <= last; s++ {
		t.total[s%NumSlots], t.longest[s%NumSlots] = 0, 0
	}
	t.latest = max(t.latest, last)
	for s := max(SlotOf(from), t.latest-NumSlots+1); s <= last; s++ {
		t.total[s%NumSlots] += s.Overlap(from, to)
	}
	if t.covers(last) {
		t.longest[last%NumSlots] = max(t.longest[last%NumSlots], to.Sub(from))
	}
}

func (t *Track) covers(s Slot) bool { return t.latest-NumSlots < s && s <= t.latest }

// At returns the time recorded in a slot. Concurrent intervals add up, so it may exceed [SlotDuration].
func (t *Track) At(s Slot) time.Duration {
	if !t.covers(s) {
		return 0
	}
	return t.total[s%NumSlots]
}

// Start returns the time of the first activity in the hour before now, or now if there was none.
func (t *Track) Start(now time.Time) time.Time {
	for s := firstSlot(now); s <= t.latest; s++ {
		if t.At(s) > 0 {
			return later(s.Start(), t.earliest)
		}
	}
	return now
}

// Total returns the time recorded in the hour before now.
func (t *Track) Total(now time.Time) (total time.Duration) {
	for s := firstSlot(now); s <= t.latest; s++ {
		total += t.At(s)
	}
	return total
}

// Longest returns the longest interval that ended in the hour before now.
func (t *Track) Longest(now time.Time) (longest time.Duration) {
	for s := firstSlot(now); s <= t.latest; s++ {
		longest = max(longest, t.longest[s%NumSlots])
	}
	return longest
}

// firstSlot returns the oldest slot of the hour before now.
func firstSlot(now time.Time) Slot { return SlotOf(now) - NumSlots + 1 }
