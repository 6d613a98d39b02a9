package helper

import (
	"math"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/internal/wire"
)

// slowestRate is how fast the application's clock is assumed to run, relative to ours. On some systems the two come
// from different timers, which drift apart by far less than this.
const slowestRate = 0.999

// A clock estimates the application's monotonic clock from the readings in its messages.
//
// A reading is taken before it arrives, so each gives a lower bound. The clock keeps the highest one, which is that of
// the message with the least delay. A deadline that it converts is therefore early, if anything.
type clock struct {
	mu      sync.Mutex
	reading wire.Millis
	arrived time.Time // of the reading; zero until there is one
}

// observe takes the reading in a message that has just arrived, and returns when it was taken by our own clock. If the
// message has none, that is now.
func (c *clock) observe(reading *wire.Millis) time.Time {
	now := time.Now()
	if reading == nil {
		return now
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.arrived.IsZero() || *reading > c.at(now) {
		c.reading = *reading
		c.arrived = now
	}
	delay := c.at(now) - *reading
	return now.Add(-delay.Duration())
}

// convert returns what the application's clock will have reached by t, in whole milliseconds.
func (c *clock) convert(t time.Time) wire.Millis {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.arrived.IsZero() {
		return 0
	}
	return wire.Millis(math.Floor(float64(c.at(t))))
}

func (c *clock) at(t time.Time) wire.Millis {
	return c.reading + wire.ToMillis(t.Sub(c.arrived))*slowestRate
}
