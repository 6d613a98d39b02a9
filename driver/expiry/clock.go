package expiry

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// MaxSampleAge limits how far the server's time may be extrapolated. After a longer silence, read before writing a
// [Stamp], so that the [Clock] gets a new sample.
const MaxSampleAge = 5 * time.Minute

// Clock reads this host's clocks and estimates the server's from the latest HTTP Date header. The zero value is ready
// to use, and it is safe for concurrent use.
type Clock struct {
	Wall func() time.Time // replaces time.Now in tests

	latest atomic.Pointer[dateSample]
}

// dateSample is the server's time, rounded down to a second, at some instant between sent and received.
type dateSample struct {
	date           time.Time
	sent, received driver.Instant
}

// Observe records the Date header of a response that has just arrived, for a request that was sent at the given
// instant. It ignores a malformed header, and a response that took longer than [driver.RequestTimeout].
func (c *Clock) Observe(header string, sent driver.Instant) {
	received := driver.Now()
	if date, err := http.ParseTime(header); err == nil && received.Sub(sent) <= driver.RequestTimeout {
		c.latest.Store(&dateSample{date, sent, received})
	}
}

// Known reports whether Observe has accepted a header. Until then, Now and Warnings panic.
func (c *Clock) Known() bool { return c.latest.Load() != nil }

// Now reads all three clocks. It does not block.
func (c *Clock) Now() *Reading {
	wall := c.Wall
	if wall == nil {
		wall = time.Now
	}
	s := c.latest.Load()
	instant := driver.Now()
	return &Reading{
		Instant:   instant,
		Client:    wall().Round(0),
		ServerMin: s.date.Add(instant.Sub(s.received)),
		ServerMax: s.date.Add(instant.Sub(s.sent) + time.Second),
	}
}

// Warnings returns a message for [driver.Info.Warnings] if this host's clock is more than a second from the server's,
// and otherwise nil. The message calls the server by the given name, such as "the API server".
func (c *Clock) Warnings(server string) []string {
	now := c.Now()
	skew := now.Client.Sub(now.Server()).Abs()
	if skew <= time.Second {
		return nil
	}
	return []string{fmt.Sprintf("the clocks of this host and %s differ by about %v, "+
		"and a second wrong clock could produce two holders; synchronize them with NTP", server, skew.Round(time.Second))}
}

// Reading is one moment on all three clocks.
type Reading struct {
	Instant              driver.Instant
	Client               time.Time // this host's wall clock
	ServerMin, ServerMax time.Time // bounds on the server's wall clock
}

// Server returns the most likely time on the server. It is no proof of an expiry.
func (r *Reading) Server() time.Time {
	return time.UnixMicro(min(max(r.Client.UnixMicro(), r.ServerMin.UnixMicro()), r.ServerMax.UnixMicro()))
}
