package monitor

import "time"

const (
	minutesPerDay = 24 * 60

	// ContentionWindow is the longest period that [Monitor.Contention] can cover.
	ContentionWindow = 10 * time.Minute

	maxQueuedNames = 1000 // per minute
)

// Minute summarizes the listings of one minute.
type Minute struct {
	Number           int64 // minutes since the Unix epoch
	Holders, Waiters int   // in the minute's last listing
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
	next := Minute{Number: number}
	if earlier, ok := s.At(number); ok {
		next.LongestWait = earlier.LongestWait
	}
	for _, l := range locks {
		next.Holders += len(l.Holders)
		if l.Contended() {
			next.Waiters += len(l.Waiters)
			next.LongestWait = max(next.LongestWait, now.Sub(l.WaitingSince(now)))
		}
	}
	s.minutes[number%minutesPerDay] = next
}

func minuteOf(t time.Time) int64 { return t.Unix() / 60 }

// Contention describes the queues in a number of listings.
type Contention struct {
	Listings int
	Queued   map[string]Queueing // by lock name
}

// Queueing describes the listings in which one lock had a queue.
type Queueing struct {
	Listings int
	Waiters  int // the sum over those listings
}

func (c *Contention) add(name string, q Queueing) {
	sum := c.Queued[name]
	c.Queued[name] = Queueing{sum.Listings + q.Listings, sum.Waiters + q.Waiters}
}

// contentionHistory has the Contention of each recent minute, by its number.
type contentionHistory map[int64]*Contention

// sample counts a listing. The locks that have waited longest must come first, in case there is no room for all.
func (h contentionHistory) sample(locks []*Lock, now time.Time) {
	c := h[minuteOf(now)]
	if c == nil {
		h.expire(now)
		c = &Contention{Queued: map[string]Queueing{}}
		h[minuteOf(now)] = c
	}
	c.Listings++
	for _, l := range locks {
		if l.Contended() && (len(c.Queued) < maxQueuedNames || c.Queued[l.Name].Listings > 0) {
			c.add(l.Name, Queueing{Listings: 1, Waiters: len(l.Waiters)})
		}
	}
}

func (h contentionHistory) expire(now time.Time) {
	for number := range h {
		if number < minuteOf(now.Add(-ContentionWindow)) {
			delete(h, number)
		}
	}
}

func (h contentionHistory) totalSince(start time.Time) Contention {
	total := Contention{Queued: map[string]Queueing{}}
	for number, c := range h {
		if number < minuteOf(start) {
			continue
		}
		total.Listings += c.Listings
		for name, q := range c.Queued {
			total.add(name, q)
		}
	}
	return total
}
