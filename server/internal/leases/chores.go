package leases

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/tenancy"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/service"
)

const (
	maxChores           = 50_000 // per list; bounds the memory used during an outage
	maxConcurrentChores = 16
	choreInterval       = 250 * time.Millisecond
	maxChoreBackoff     = 16 * time.Second
)

// A chore identifies work for one acquisition that follows a response.
type chore struct {
	kind choreKind
	id   string // as returned by driver.Request.ID or, for a run, by Lease.GrantID
}

type choreKind int

const (
	checkChore choreKind = iota
	cancelChore
	runStartChore
	runEndChore
)

type plan struct {
	due, giveUpAt driver.Instant
	timeout       time.Duration // from which giveUpAt is computed
	backoff       time.Duration // doubles, because a full store may refuse a chore for minutes
	run           func(context.Context) error
}

// A choreList runs each chore after [checkDelay], and again for as long as it returns [driver.ErrUnavailable]. It has a
// goroutine only while it has chores. It is safe for concurrent use.
type choreList struct {
	svc    *service.Service
	tenant string // on whose behalf the chores call the store

	mu      sync.Mutex
	plans   map[chore]*plan
	working bool
}

// choresOf returns the caller's list. With a common one, a caller whose requests queue up at the store would hold up
// everyone's chores.
func (m *Manager) choresOf(caller *auth.Caller) *choreList {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.chores[caller.Name] == nil {
		m.chores[caller.Name] = &choreList{svc: m.svc, tenant: caller.Name}
	}
	return m.chores[caller.Name]
}

// add plans a chore, which is given up after the timeout. That starts over whenever the store is merely overloaded. add
// does nothing if the list is full. It must be called between the service's Begin and End.
func (l *choreList) add(c chore, timeout time.Duration, run func(context.Context) error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.plans) >= maxChores {
		return
	}
	if !l.working {
		l.working = true
		l.plans = map[chore]*plan{}
		l.svc.Go(l.work)
	}
	now := driver.Now()
	l.plans[c] = &plan{
		due: now.Add(checkDelay), giveUpAt: now.Add(timeout), timeout: timeout, backoff: checkDelay, run: run,
	}
}

func (l *choreList) remove(c chore) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.plans, c)
}

func (l *choreList) work() {
	running := l.svc.Running()
	for retry.SleepJitter(running, choreInterval) {
		l.runDue(running, driver.Now())
		if l.stopIfIdle() {
			return
		}
	}
	// No other daemon will take over, so do what can be done quickly.
	ctx, cancel := context.WithTimeout(context.Background(), checkDelay)
	defer cancel()
	l.runDue(ctx, driver.Never)
}

// stopIfIdle reports whether there are no chores, in which case the goroutine must exit.
func (l *choreList) stopIfIdle() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.working = len(l.plans) > 0
	return !l.working
}

// runDue blocks until the chores that are due at the given time have run once, or ctx is done.
func (l *choreList) runDue(ctx context.Context, at driver.Instant) {
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := make(chan struct{}, maxConcurrentChores)
	for c, p := range l.dueAt(at) {
		slots <- struct{}{}
		if ctx.Err() != nil {
			return
		}
		wg.Go(func() {
			defer func() { <-slots }()
			err := p.run(tenancy.With(ctx, l.tenant))
			l.finish(c, p, cmp.Or(netcall.Classify(ctx.Err()), err))
		})
	}
}

func (l *choreList) dueAt(at driver.Instant) map[chore]*plan {
	l.mu.Lock()
	defer l.mu.Unlock()
	due := map[chore]*plan{}
	for c, p := range l.plans {
		if p.due <= at {
			due[c] = p
		}
	}
	return due
}

// finish removes or postpones a chore that has ended with err, unless it has been planned anew in the meantime.
func (l *choreList) finish(c chore, p *plan, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.plans[c] != p {
		return
	}
	p.due = driver.Now().Add(p.backoff)
	p.backoff = min(2*p.backoff, maxChoreBackoff)
	if errors.Is(err, driver.ErrOverloaded) {
		p.giveUpAt = p.due.Add(p.timeout)
	}
	if !errors.Is(err, driver.ErrUnavailable) || p.due > p.giveUpAt {
		delete(l.plans, c)
	}
}
