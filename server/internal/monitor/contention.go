package monitor

import "time"

const (
	// ContentionWindow is the longest period that [Monitor.Contention] can cover.
	ContentionWindow = 10 * time.Minute

	maxQueuedNames = 1000 // per minute

	// A listing stands for the time since the previous one, within these bounds. A large store can go unlisted for hours.
	minListingWeight = time.Millisecond
	maxListingWeight = 2 * time.Minute
)

// Contention describes the queues during a period. Listings are more frequent while the console is open, so each one
// is weighted by the time that it stands for.
type Contention struct {
	Listings int
	Observed time.Duration       // the time that the listings stand for
	Queued   map[string]Queueing // by lock name
}

// Queueing describes the queue of one lock during a period.
type Queueing struct {
	Duration      time.Duration // for how long the lock had a queue
	WaiterSeconds float64       // the time that all of its waiters spent in the queue
}

// AverageWaiters returns the average length of the named lock's queue.
func (c *Contention) AverageWaiters(name string) float64 {
	return c.Queued[name].WaiterSeconds / c.Observed.Seconds()
}

func (c *Contention) add(name string, q Queueing) {
	sum := c.Queued[name]
	c.Queued[name] = Queueing{sum.Duration + q.Duration, sum.WaiterSeconds + q.WaiterSeconds}
}

// contentionHistory has the Contention of each recent minute, by its number.
type contentionHistory map[int64]*Contention

// sample counts a listing, given the time since the previous one. The locks that have waited longest must come first,
// in case there is no room for all.
func (h contentionHistory) sample(locks []*Lock, now time.Time, elapsed time.Duration) {
	c := h[minuteOf(now)]
	if c == nil {
		h.expire(now)
		c = &Contention{Queued: map[string]Queueing{}}
		h[minuteOf(now)] = c
	}
	weight := min(max(elapsed, minListingWeight), maxListingWeight)
	c.Listings++
	c.Observed += weight
	for _, l := range locks {
		if l.Contended() && (len(c.Queued) < maxQueuedNames || c.Queued[l.Name].Duration > 0) {
			c.add(l.Name, Queueing{Duration: weight, WaiterSeconds: float64(len(l.Waiters)) * weight.Seconds()})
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
		total.Observed += c.Observed
		for name, q := range c.Queued {
			total.add(name, q)
		}
	}
	return total
}
