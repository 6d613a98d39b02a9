package mysqllock

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

func TestHandOffsBefore(t *testing.T) {
	var entries []entry
	for _, limit := range []int{1, -1, -1, 1, 2, 2, 2} {
		entries = append(entries, entry{limit: limit})
	}
	for i, want := range []int{0, 1, 1, 2, 3, 3, 4} {
		if got := handOffsBefore(entries, i); got != want {
			t.Errorf("handOffsBefore(%d) = %d, want %d", i, got, want)
		}
	}
}

// A waiter in a steadily advancing queue is on time for its grant without polling at every hand-off.
func TestPacer(t *testing.T) {
	const handOffs, holdTime = 128, 10 * time.Millisecond
	var (
		p       pacer
		elapsed time.Duration
		polls   int
	)
	for ; elapsed < handOffs*holdTime; polls++ {
		remaining := handOffs - int(elapsed/holdTime)
		elapsed += p.next(driver.Instant(0).Add(elapsed), 0, remaining, remaining-1)
	}
	if late := elapsed - handOffs*holdTime; late > time.Millisecond || polls > 40 {
		t.Errorf("the waiter polled %d times and was %v late", polls, late)
	}
}

// However long the queue, only a few polls are in flight at a time, even if each takes seconds.
func TestPacerShedsLoad(t *testing.T) {
	const waiters, latency = 1000, 2 * time.Second
	inFlight := 0.0
	for handOffs := 1; handOffs <= waiters; handOffs++ {
		var p pacer
		inFlight += float64(latency) / float64(max(p.next(0, latency, handOffs, handOffs-1), latency))
	}
	if inFlight > waiters/10 {
		t.Errorf("%.0f of %d waiters are polling at a time", inFlight, waiters)
	}
}

// A waiter that oversleeps stalls the queue. That must not make the waiters behind it oversleep in turn.
func TestPacerRecoversFromStall(t *testing.T) {
	const clients, grants, holdTime, latency = 128, 1000, 8 * time.Millisecond, 2 * time.Millisecond
	type waiter struct {
		pacer
		wakeAt driver.Instant
	}
	for _, stall := range []time.Duration{0, 300 * time.Millisecond, time.Second, time.Minute} {
		for _, slowGrant := range []int{0, 200} {
			var (
				now, releaseAt driver.Instant
				idle           time.Duration
				polls          int
			)
			queue := make([]waiter, clients) // the first is the holder
			jitter := rand.New(rand.NewPCG(1, 1))
			for grant := range grants {
				now = max(releaseAt, queue[0].wakeAt)
				idle += now.Sub(releaseAt)
				if releaseAt = now.Add(holdTime); grant == slowGrant {
					releaseAt = releaseAt.Add(stall)
				}
				for i := 1; i < clients; i++ {
					for w := &queue[i]; w.wakeAt < releaseAt; polls++ {
						interval := w.next(w.wakeAt, latency, i, i-1)
						w.wakeAt = w.wakeAt.Add(max(latency, interval-time.Duration(jitter.Int64N(int64(interval/2)))))
					}
				}
				queue = append(queue[1:], waiter{wakeAt: releaseAt})
			}
			if idle > grants*latency+min(stall, 3*time.Second) || polls > 25*grants+300*int(stall.Seconds()) {
				t.Errorf("stall of %v at grant %d: the lock was idle for %v, with %d polls", stall, slowGrant, idle, polls)
			}
		}
	}
}
