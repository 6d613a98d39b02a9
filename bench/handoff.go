//go:build linux && integration

package main

import (
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

const (
	holdTime  = 5 * time.Millisecond // spent holding the lock
	thinkTime = 5 * time.Millisecond // between a release and the next acquire
)

var errOverlap = errors.New("mutual exclusion violated: two clients held the lock at once")

// handoffWindow returns the length of a sample. A long queue needs more time to serve everyone.
func handoffWindow(d time.Duration, clients int) time.Duration {
	if clients > 16 {
		return 2 * d
	}
	return d
}

// latencyRoundTrip is the distance to the store in the latency section, about that of a neighboring region.
const latencyRoundTrip = 20 * time.Millisecond

// latencyWindow returns the length of a sample in the latency section.
func latencyWindow(d time.Duration, clients int) time.Duration {
	return handoffWindow(d, clients) * 3 / 2
}

func measureHandoff(j *job, st *store, lib *library) (sample, error) {
	return compete(j, st, lib, j.RTT, handoffWindow(j.Duration, j.Clients))
}

func measureLatency(j *job, st *store, lib *library) (s sample, err error) {
	j.RoundTripMillis, err = measureRoundTrip(latencyRoundTrip, 11)
	if err != nil {
		return nil, err
	}
	return compete(j, st, lib, latencyRoundTrip, latencyWindow(j.Duration, j.Clients))
}

// compete makes independent clients start together and compete for one lock over a simulated network.
func compete(j *job, st *store, lib *library, roundTrip, window time.Duration) (sample, error) {
	net, err := newNetwork(j.Addrs)
	if err != nil {
		return nil, err
	}
	locks := make([]lockFunc, j.Clients)
	for i := range locks {
		if locks[i], err = lib.open(net.addrs(), j.Clients); err != nil {
			return nil, err
		}
		if err := locks[i].cycle(rand.Text()); err != nil { // connect, load scripts and prepare statements
			return nil, err
		}
	}
	net.setRoundTrip(roundTrip)

	c := &contest{name: rand.Text(), warmUpGrants: j.Clients + 32, warm: make(chan struct{})}
	failed := make(chan error, j.Clients)
	for i, lock := range locks {
		go func() { failed <- c.contend(i, lock) }()
	}
	select {
	case <-c.warm:
	case <-time.After(window):
	}
	sentBefore := net.sent()
	u, err := observe(window, failed)
	if err != nil {
		return nil, err
	}
	sentAfter := net.sent()

	c.mu.Lock()
	defer c.mu.Unlock()
	s, err := summarize(c.attempts, j.Clients, u.start, u.end)
	if err != nil {
		return nil, err
	}
	s["gap_rtt"] = s["gap_ms"] / j.RoundTripMillis
	s["requests_per_grant"] = float64(st.protocol.count(sentAfter)-st.protocol.count(sentBefore)) / s["grants"]
	s["machine_cpu_pct"] = u.percent(u.machine)
	return s, nil
}

// An attempt is one acquisition. Times that have not been reached are zero.
type attempt struct {
	client    int
	requested time.Time
	granted   time.Time
	released  time.Time // just before the call that releases the lock
}

// A contest records the attempts on one lock.
type contest struct {
	name string
	warm chan struct{} // closed at the end of the warm-up

	mu           sync.Mutex
	attempts     []*attempt
	warmUpGrants int // remaining
}

// contend acquires and releases the lock until that fails.
func (c *contest) contend(client int, lock lockFunc) error {
	for {
		a := &attempt{client: client, requested: time.Now()}
		c.mu.Lock()
		c.attempts = append(c.attempts, a)
		c.mu.Unlock()

		unlock, err := lock(c.name)
		if err != nil {
			return err
		}
		c.mu.Lock()
		a.granted = time.Now()
		c.warmUpGrants--
		if c.warmUpGrants == 0 {
			close(c.warm)
		}
		c.mu.Unlock()

		testserver.Sleep(holdTime)

		c.mu.Lock()
		a.released = time.Now()
		c.mu.Unlock()
		if err := unlock(); err != nil {
			return err
		}
		testserver.Sleep(thinkTime)
	}
}

// summarize computes the metrics for the window from start to end. Waits and holds count for the part that lies in the
// window, even if they never finished. It returns errOverlap if two holds overlap, including during the warm-up.
func summarize(attempts []*attempt, clients int, start, end time.Time) (sample, error) {
	inWindow := func(from, to time.Time) float64 {
		if to.IsZero() || to.After(end) {
			to = end
		}
		return millis(max(0, min(to.Sub(from), to.Sub(start))))
	}
	var (
		waits, gaps []float64
		busy        float64
		previous    *attempt
		served      = map[int]bool{}
	)
	slices.SortFunc(attempts, func(a, b *attempt) int { return a.granted.Compare(b.granted) })
	for _, a := range attempts {
		if wait := inWindow(a.requested, a.granted); wait > 0 {
			waits = append(waits, wait)
		}
		if a.granted.IsZero() {
			continue
		}
		if previous != nil && (previous.released.IsZero() || previous.released.After(a.granted)) {
			return nil, errOverlap
		}
		busy += inWindow(a.granted, a.released)
		if previous != nil && a.granted.After(start) && !a.granted.After(end) {
			gaps = append(gaps, millis(a.granted.Sub(previous.released)))
			served[a.client] = true
		}
		previous = a
	}
	if len(gaps) == 0 {
		return nil, errors.New("the lock never changed hands")
	}
	window, grants := millis(end.Sub(start)), float64(len(gaps))
	return sample{
		"grants": grants, "gap_ms": (window - busy) / grants, "gap_median_ms": quantile(gaps, 0.5),
		"utilization_pct": 100 * busy / window, "unserved": float64(clients - len(served)),
		"wait_p99_ms": quantile(waits, 0.99), "wait_max_ms": quantile(waits, 1),
	}, nil
}
