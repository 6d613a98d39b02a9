package monitor

import "time"

const minutesPerDay = 24 * 60

// Minute has the peaks among the listings of one minute.
type Minute struct {
	Number           int64 // minutes since the Unix epoch
	Holders, Waiters int
	LongestWait      time.Duration
}

// Stats holds the statistics of the last 24 hours.
type Stats struct{ minutes [minutesPerDay]Minute }

// At returns the minute with the given number, and whether there is data for it.
func (s *Stats) At(number int64) (Minute, bool) {
	m := s.minutes[number%minutesPerDay]
	return m, m.Number == number
}

func (s *Stats) sample(locks []*Lock, now time.Time) {
	number := minuteOf(now)
	peak, ok := s.At(number)
	if !ok {
		peak = Minute{Number: number}
	}
	holders, waiters := 0, 0
	for _, l := range locks {
		holders += len(l.Holders)
		if l.Contended() {
			waiters += len(l.Waiters)
			peak.LongestWait = max(peak.LongestWait, now.Sub(l.WaitingSince(now)))
		}
	}
	peak.Holders = max(peak.Holders, holders)
	peak.Waiters = max(peak.Waiters, waiters)
	s.minutes[number%minutesPerDay] = peak
}

func minuteOf(t time.Time) int64 { return t.Unix() / 60 }
