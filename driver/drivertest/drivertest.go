// Package drivertest is the suite that every store of Holdfast passes, against real servers.
//
//	func TestMain(m *testing.M) { drivertest.Main(m, open) }
//
//	func TestSuite(t *testing.T) {
//		server := startServer(t) // ended by t.Cleanup: cases run on after Run has returned
//		drivertest.Run(t, drivertest.Server{URL: server.URL(), Pause: server.Pause, Restart: server.Restart})
//	}
//
// Each case is named after the law that it proves, so that -run TestSuite/Law5 runs those of the queue:
//
//  1. Exclusion. Conflicting holds of a name never live at the same time.
//  2. Ownership. Only the exact owner renews or releases. A late or repeated call harms nobody.
//  3. Fencing. The token grows with each grant of a name.
//  4. Trust. The store keeps a hold for as long as its holder may trust it, and tells who has lost one.
//  5. Queue. Waiters are served in order, at once, and dead ones cost about one TTL together.
//  6. No leftovers. What is given up or released is gone from the store.
//  7. Outages. Who waits goes on when the store is back, and errors tell held from down.
package drivertest

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Open opens one more client of the store at url. The TTL is that of all its requests.
type Open func(url string, ttl time.Duration) (driver.Store, error)

// Server is what the suite needs to know of a store and its servers.
type Server struct {
	URL string        // for Open
	TTL time.Duration // of cases that wait for a lease to end; 2 s if it is 0

	Pause   func() (resume func()) // stops the servers; nil if there are none
	Restart func()                 // kills the servers and starts them with their data; nil if they keep none

	OneProcess bool // other processes cannot reach the store
}

var opener Open // of this test binary

// Main runs the tests of a driver, or does the work of one of the processes that the suite starts.
func Main(m *testing.M, open Open) {
	opener = open
	if text := os.Getenv(jobEnv); text != "" {
		runJob(text)
		os.Exit(0)
	}
	_ = flag.Set("test.parallel", "8") // most cases wait for something; the command line still wins
	os.Exit(m.Run())
}

// Run runs the suite. The servers must live until the cleanup of t.
func Run(t *testing.T, s Server) {
	t.Helper()
	suite, err := newSuite(opener, s)
	if err != nil {
		t.Fatal(err)
	}
	var without []string
	for _, c := range cases {
		if missing := c.needs &^ suite.has; missing != 0 {
			without = append(without, c.name()+" ("+missing.String()+")")
			continue
		}
		t.Run(c.name(), func(t *testing.T) {
			if c.needs&serial == 0 {
				t.Parallel()
			}
			suite.run(t, c)
		})
	}
	if without != nil {
		t.Logf("left out, as the store lacks what they need:\n%s", strings.Join(without, "\n"))
	}
}

// suite is what all cases on one server share.
type suite struct {
	Server
	open Open
	info driver.Info
	has  features

	waitTimeout time.Duration // for what must come: so long that a busy machine does not matter
}

func newSuite(open Open, s Server) (*suite, error) {
	s.TTL = cmp.Or(s.TTL, 2*time.Second)
	c, err := newClient(open, s.URL, s.TTL)
	if err != nil {
		return nil, err
	}
	u := &suite{Server: s, open: open, info: c.Info()}
	u.TTL = max(u.TTL, u.info.MinTTL)
	u.waitTimeout = 10 * u.TTL
	ctx, cancel := context.WithTimeout(context.Background(), u.waitTimeout)
	defer cancel()
	h, err := c.acquire(ctx, c.request("drivertest/"+random(8), 1, false))
	if err != nil {
		return nil, err
	}
	u.has = u.detectFeatures(!h.NoExpiry) // only a hold tells that
	return u, errors.Join(c.release(ctx, h), c.close(ctx))
}
