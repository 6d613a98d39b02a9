package helper

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

const (
	// tick is the interval of both processes' heartbeats.
	tick = 500 * time.Millisecond

	// minSilence is the shortest silence that stops a renewal. With a shorter TTL, the gap between two heartbeats could
	// otherwise cost a healthy application its lease.
	minSilence = 2 * tick

	// maxWaitingSilence is how long a silent application keeps its places in the queues.
	maxWaitingSilence = 15 * time.Second
)

var errStalled = fmt.Errorf("%w: the wait was given up because this process was frozen or blocked for %v or more",
	holdfast.ErrRefused, maxWaitingSilence)

var errHelperStalled = fmt.Errorf("%w: the helper process was frozen or starved of CPU time", holdfast.ErrRefused)

// An input takes every byte as a sign of life, because a long line can take many turns of a busy event loop.
type input struct {
	io.Reader
	session *session
}

func (in input) Read(p []byte) (int, error) {
	n, err := in.Reader.Read(p)
	if n > 0 {
		in.session.endSilence()
	}
	return n, err
}

// watch sends the heartbeat, and ends the waits of a stalled application, which would otherwise go on winning locks.
func (s *session) watch() {
	s.stalls.tick()
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-s.ctx.Done():
			return
		}
		s.stalls.tick()
		// An application that sends nothing is idle or stalled. Either way it has no use for a heartbeat.
		ticks := s.silentTicks.Add(1)
		if ticks == 1 {
			s.out.send(&event{Event: "ping"})
		}
		if s.silence() == maxWaitingSilence {
			s.endWaits()
		}
	}
}

// silence returns a lower bound on the time since the application was heard from. It counts ticks instead of reading
// the clock, so that a stall of this process is not blamed on the application.
func (s *session) silence() time.Duration {
	wholeTicks := max(s.silentTicks.Load()-1, 0) // the first may have come right after the latest byte
	return time.Duration(wholeTicks) * tick
}

// responsive reports whether a lease with the given TTL should be renewed. An application that is merely busy keeps its
// leases, and finds their new deadlines in the pipe.
func (s *session) responsive(ttl time.Duration) bool {
	return s.ctx.Err() == nil && s.silence() < max(ttl, minSilence)
}

func (s *session) endWaits() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.silence() < maxWaitingSilence {
		return // the application has just woken up
	}
	s.wakeUp = make(chan struct{})
	for _, sub := range s.subcalls {
		sub.call.interrupt(errStalled)
	}
}

func (s *session) endSilence() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.silentTicks.Store(0)
	if s.wakeUp != nil {
		close(s.wakeUp)
		s.wakeUp = nil
	}
}

// awaitWakeUp blocks until the application is running again after [session.endWaits], or ctx is done.
func (s *session) awaitWakeUp(ctx context.Context) {
	s.mu.Lock()
	wakeUp := s.wakeUp
	s.mu.Unlock()
	if wakeUp == nil {
		return
	}
	select {
	case <-wakeUp:
	case <-ctx.Done():
	}
}

// A stallDetector notices from a late tick that this process was stopped or starved. The timeouts of its requests may
// then have fired before it could read the responses, which is no outage.
type stallDetector struct {
	mu         sync.Mutex
	latestTick time.Time
	resumed    time.Time // when the latest stall ended
}

// maxTickInterval is much shorter than a request's timeout.
const maxTickInterval = 3 * tick

func (d *stallDetector) tick() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.overdue() {
		d.resumed = time.Now()
	}
	d.latestTick = time.Now()
}

func (d *stallDetector) overdue() bool {
	return !d.latestTick.IsZero() && time.Since(d.latestTick) > maxTickInterval
}

// explain returns err, or a refusal if it is an outage that a stall may have caused.
func (d *stallDetector) explain(err error) error {
	if !holdfast.IsOutage(err) || errors.Is(err, holdfast.ErrLost) {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	// Go's client passes a failure on to its other calls for a little more than a request's timeout.
	if d.overdue() || time.Since(d.resumed) <= driver.RequestTimeout+tick {
		return fmt.Errorf("%w (%s)", errHelperStalled, err.Error())
	}
	return err
}
