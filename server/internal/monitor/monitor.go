// Package monitor polls the store's locks for the console and the metrics.
//
// Polling finds the holds of every client and daemon, but misses short ones. So the monitor describes only the present,
// and samples of the past. What happened to a lock is in the event log, the audit log and the job records.
package monitor

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/service"
)

const (
	defaultLongWait = time.Minute

	maxListed  = 1_000_000 // locks or runs
	largeStore = 10_000    // locks; a store with this many is scanned only while someone reads the result

	activePollInterval = time.Second
	idlePollInterval   = 3 * time.Second
	idleAfter          = 20 * time.Second // without a call to Touch
	listTimeout        = 5 * time.Minute

	// To limit the load on the store, each scan is followed by a pause of this many times its duration.
	activePauseFactor = 4
	idlePauseFactor   = 100
)

// Monitor observes the store of one service. It is safe for concurrent use. Its methods return snapshots, which the
// caller must not modify unless the method says otherwise.
type Monitor struct {
	svc        *service.Service
	longWait   time.Duration
	wakePoll   chan struct{}
	runs       service.Cache[[]*Run]
	totalsRead atomic.Bool // Loads has been called since the latest scan began

	mu         sync.Mutex
	status     Status
	locks      map[string]*Lock
	sorted     []*Lock       // the latest listing
	updated    chan struct{} // closed after the next listing
	stats      Stats
	contention contentionHistory
	failedAt   time.Time // of the latest poll that failed
}

// New returns a monitor that is idle until [Monitor.Run] is called. A wait needs attention once it exceeds longWait, or
// a minute if that is 0.
func New(svc *service.Service, longWait time.Duration) *Monitor {
	m := &Monitor{
		svc: svc, longWait: cmp.Or(longWait, defaultLongWait), wakePoll: make(chan struct{}, 1),
		status: Status{StartedAt: time.Now()}, locks: map[string]*Lock{}, updated: make(chan struct{}),
		contention: contentionHistory{},
	}
	m.runs.PauseFactor = activePauseFactor
	return m
}

// LongWait returns the duration above which a wait needs attention and a hold counts as long.
func (m *Monitor) LongWait() time.Duration { return m.longWait }

// Run keeps the monitor up to date. It blocks until the service is closed.
func (m *Monitor) Run() {
	ctx := m.svc.Running()
	var touchedAt, polledAt time.Time
	var last scan
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.wakePoll:
			touchedAt = time.Now()
			timer.Reset(activePollInterval - time.Since(polledAt))
		case <-timer.C:
			watched := time.Since(touchedAt) < idleAfter
			if err := m.ping(ctx); err != nil {
				m.publish(nil, err)
			} else if m.scanDue(last, watched) {
				last = m.scan(ctx)
			}
			polledAt = time.Now()
			if watched {
				timer.Reset(idlePollInterval)
			} else {
				timer.Reset(m.svc.PollInterval(idlePollInterval))
			}
		}
	}
}

// A scan records what one listing of the whole store cost.
type scan struct {
	endedAt  time.Time
	duration time.Duration
	large    bool
}

// scanDue reports whether to list the store again, given whether the console is in use.
func (m *Monitor) scanDue(last scan, watched bool) bool {
	paused := time.Since(last.endedAt)
	failing := m.Status().Err != nil
	switch {
	case watched:
		return failing || paused >= activePauseFactor*last.duration
	case last.large:
		return m.totalsRead.Load() && paused >= idlePauseFactor*last.duration
	}
	return failing || paused >= idlePauseFactor*last.duration
}

// scan lists the store and publishes the outcome.
func (m *Monitor) scan(ctx context.Context) scan {
	m.totalsRead.Store(false)
	start := time.Now()
	m.publish(m.list(ctx))

	m.mu.Lock()
	defer m.mu.Unlock()
	// Unlike the published listing, m.locks includes what a failed scan has seen.
	return scan{endedAt: time.Now(), duration: time.Since(start), large: len(m.locks) >= largeStore}
}

// ping measures the store's latency by inspecting an arbitrary lock.
func (m *Monitor) ping(ctx context.Context) error {
	start := time.Now()
	if _, err := m.svc.Inspect(ctx, auth.Local, "holdfast"); err != nil {
		return err
	}
	latency := time.Since(start)
	m.mu.Lock()
	defer m.mu.Unlock()
	if latency > 2*m.status.Latency || latency < m.status.Latency/2 {
		m.status.Latency = max(latency, 100*time.Microsecond)
	}
	return nil
}

// list reads all locks from the store and returns them in the order of [Monitor.Locks].
func (m *Monitor) list(ctx context.Context) ([]*Lock, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	start := time.Now()
	count := 0
	var pause *holdfast.PausedError
	for info, err := range m.svc.List(ctx, auth.Local, "") {
		if errors.As(err, &pause) {
			break // it comes after the locks
		}
		if err != nil {
			return nil, err
		}
		m.observe(&info)
		count++
		if count == maxListed {
			break
		}
	}
	locks := m.finishListing(start, pause)
	now := time.Now()
	slices.SortFunc(locks, func(a, b *Lock) int {
		return cmp.Or(a.WaitingSince(now).Compare(b.WaitingSince(now)), a.HeldSince(now).Compare(b.HeldSince(now)),
			cmp.Compare(a.Name, b.Name))
	})
	return locks, nil
}

// finishListing drops the locks not seen since start and returns the others. The pause may be nil.
func (m *Monitor) finishListing(start time.Time, pause *holdfast.PausedError) []*Lock {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.status.Pause = pause
	maps.DeleteFunc(m.locks, func(_ string, l *Lock) bool { return l.SeenAt.Before(start) })
	return slices.Collect(maps.Values(m.locks))
}

// publish makes the outcome of a poll visible. After an error, the previous listing remains.
func (m *Monitor) publish(locks []*Lock, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.status.Err = err
	if err == nil {
		m.stats.sample(locks, now)
		m.contention.sample(locks, now, now.Sub(later(m.status.ListedAt, m.interruptedAt())))
		m.sorted = locks
		m.status.ListedAt = now
	} else {
		m.failedAt = now
	}
	close(m.updated)
	m.updated = make(chan struct{})
}

// interruptedAt returns when the daemon started or, if that is later, last failed to poll. The caller must hold m.mu.
func (m *Monitor) interruptedAt() time.Time { return later(m.status.StartedAt, m.failedAt) }

// observe records the current state of a lock and returns its snapshot.
func (m *Monitor) observe(info *holdfast.LockInfo) *Lock {
	m.mu.Lock()
	defer m.mu.Unlock()
	previous := cmp.Or(m.locks[info.Name], &Lock{Name: info.Name})
	l := previous.update(info, time.Now(), m.interruptedAt())
	l.judge(m.longWait)
	if len(l.Holders)+len(l.Waiters) == 0 {
		delete(m.locks, l.Name)
	} else {
		m.locks[l.Name] = l
	}
	return l
}

// Touch signals that the console is in use, which raises the polling rate. If the listing is stale and small enough
// to refresh quickly, Touch waits up to 50 ms for a new one.
func (m *Monitor) Touch() {
	updated := m.Updated()
	select {
	case m.wakePoll <- struct{}{}:
	default:
	}
	if time.Since(m.Status().ListedAt) > 2*activePollInterval && len(m.Locks()) < largeStore {
		select {
		case <-updated:
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// Updated returns a channel that is closed after the next listing or failed poll.
func (m *Monitor) Updated() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.updated
}

// Status describes the state of polling.
type Status struct {
	StartedAt time.Time     // when the monitor was created
	ListedAt  time.Time     // when the latest listing completed; zero before the first
	Latency   time.Duration // of inspecting one lock; updated only when it doubles or halves
	Err       error         // from the latest poll

	Pause *holdfast.PausedError // as of the latest listing; nil if there was none
}

// Status returns the state of polling.
func (m *Monitor) Status() Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.status
}

// Locks returns the latest listing, ordered by longest wait and then by longest hold.
func (m *Monitor) Locks() []*Lock {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sorted
}

// Lock reads the named lock from the store. If that fails, it returns the last known state along with the error.
func (m *Monitor) Lock(ctx context.Context, name string) (*Lock, error) {
	info, err := m.svc.Inspect(ctx, auth.Local, name)
	if err == nil {
		return m.observe(&info), nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return cmp.Or(m.locks[name], &Lock{Name: name}), err
}

// Stats returns the statistics of the last 24 hours.
func (m *Monitor) Stats() *Stats {
	m.mu.Lock()
	defer m.mu.Unlock()
	return new(m.stats)
}

// Contention describes the queues in the given period before now, which it extends to the start of a minute.
// The caller may modify the result.
func (m *Monitor) Contention(period time.Duration) Contention {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.contention.totalSince(time.Now().Add(-period))
}
