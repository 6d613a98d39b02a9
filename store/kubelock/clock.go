package kubelock

import (
	"net/http"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// clock reads this host's clocks and estimates the API server's from the latest Date header.
type clock struct {
	wall   func() time.Time
	latest atomic.Pointer[dateSample]
}

// dateSample is the server's time, rounded down to a second, at some instant between sent and received.
type dateSample struct {
	date           time.Time
	sent, received driver.Instant
}

// observe records the Date header of a response that has just arrived.
func (c *clock) observe(header string, sent driver.Instant) {
	received := driver.Now()
	if date, err := http.ParseTime(header); err == nil && received.Sub(sent) <= driver.RequestTimeout {
		c.latest.Store(&dateSample{date, sent, received})
	}
}

// known reports whether now may be called.
func (c *clock) known() bool { return c.latest.Load() != nil }

func (c *clock) now() *reading {
	s := c.latest.Load()
	instant := driver.Now()
	return &reading{
		instant:   instant,
		client:    c.wall().Round(0),
		serverMin: s.date.Add(instant.Sub(s.received)),
		serverMax: s.date.Add(instant.Sub(s.sent) + time.Second),
	}
}

// reading is one moment on all three clocks.
type reading struct {
	instant              driver.Instant
	client               time.Time
	serverMin, serverMax time.Time // bounds on the API server's time
}

// server returns the most likely time on the API server, for display.
func (r *reading) server() time.Time {
	return time.UnixMicro(min(max(r.client.UnixMicro(), r.serverMin.UnixMicro()), r.serverMax.UnixMicro()))
}
