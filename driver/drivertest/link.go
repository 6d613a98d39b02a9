package drivertest

import (
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// A link is a route to all the servers, which one case can slow down, break and measure without affecting others.
type link struct {
	url    string
	relays []*testserver.Relay // one for each server
}

// link starts a link that lasts until the case ends.
func (t *test) link() *link {
	t.Helper()
	l := &link{}
	l.url = t.Reroute(func(addr string) string {
		relay, err := t.network.NewRelay(addr)
		t.check("start a relay", err)
		t.addCleanup(relay.Close)
		l.relays = append(l.relays, relay)
		return relay.Addr()
	})
	return l
}

func (l *link) each(f func(*testserver.Relay)) {
	for _, relay := range l.relays {
		f(relay)
	}
}

func (l *link) setRoundTrip(d time.Duration) {
	for _, relay := range l.relays {
		relay.SetLatency(d / 2)
	}
}

// interrupt starts an outage on every relay, and returns the function that ends them all.
func (l *link) interrupt(start func(*testserver.Relay) (resume func())) (resume func()) {
	var resumes []func()
	for _, relay := range l.relays {
		resumes = append(resumes, start(relay))
	}
	return func() {
		for _, resume := range resumes {
			resume()
		}
	}
}

// total adds up one of the relays' counters.
func (l *link) total(counter func(*testserver.Relay) int64) int64 {
	var sum int64
	for _, relay := range l.relays {
		sum += counter(relay)
	}
	return sum
}
