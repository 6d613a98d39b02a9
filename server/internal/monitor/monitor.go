// Package monitor polls the store and keeps a bounded history of its locks for the console.
package monitor

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/service"
)

const (
	mostLocks      = 1_000_000   // that the console shows
	mostWaiters    = 100         // that it shows of a lock
	TooLong        = time.Minute // to wait, and to hold a lock that is usually held for a tenth of the time
	ElectionPrefix = "leader/"   // names of holdfast.Client.Lead: who waits there only stands by
)

// Monitor looks at the store while the server runs, for the console: while somebody reads it, once a second; all locks
// at most a fifth of the time. Else less often. A lock in it does not change; it is replaced.
type Monitor struct {
	s     *service.Service
	read  chan struct{} // somebody reads the console
	began time.Time

	mu       sync.Mutex
	locks    map[string]*Lock
	sorted   []*Lock       // of the last look at all: longest wait first, then longest hold
	fresh    chan struct{} // closed after the next look
	looked   time.Time     // when all locks were seen last
	answered time.Time
	took     time.Duration // of a request for one name
	err      error         // of the last look
	history

	once runs
}

type Lock struct {
	Name       string
	Seen       time.Time
	Holders    []Contender
	Waiters    []Contender // the first of them
	Waiting    int
	MedianHold time.Duration // hold; 0 if that is not known
	Late       bool          // held for too long
	WaitsLong  bool
}

type Contender struct {
	Label, Owner string
	Limit        int
	Token        uint64
	Since        time.Time // when it began to hold or to wait
	Expiry       time.Time // of a hold that is not renewed; may be zero
	TTL          time.Duration
}

// Failing tells whether a hold is not renewed. One that was just handed over begins with a short time.
func (p *Contender) Failing(now time.Time) bool {
	return !p.Expiry.IsZero() && now.Sub(p.Since) > 5*time.Second && p.Expiry.Sub(now) < p.TTL/2
}

// in finds the same hold or wait in a list. Those of our own process have no owner while they wait.
func (p *Contender) in(list []Contender) *Contender {
	for i := range list {
		if q := &list[i]; q.Owner == p.Owner &&
			(p.Owner != "" || q.Label == p.Label && q.Since.Sub(p.Since).Abs() < time.Second) {
			return q
		}
	}
	return nil
}

func (l *Lock) Election() bool { return strings.HasPrefix(l.Name, ElectionPrefix) }

// WaitingSince is since when the first waiter waits, or now.
func (l *Lock) WaitingSince(now time.Time) time.Time {
	if len(l.Waiters) == 0 || l.Election() {
		return now
	}
	return l.Waiters[0].Since
}

func (l *Lock) HeldSince(now time.Time) time.Time {
	if len(l.Holders) == 0 {
		return now
	}
	return l.Holders[0].Since
}

// New returns a monitor for the store of s. It is idle until [Monitor.Run] is called.
func New(s *service.Service) *Monitor {
	w := &Monitor{
		s: s, read: make(chan struct{}, 1), began: time.Now(),
		locks: map[string]*Lock{}, fresh: make(chan struct{}),
	}
	w.pasts, w.fronts = map[string]*History{}, map[string]*durations{}
	return w
}

// Run looks at the store, and takes over what the events of this server tell, until the server is closed.
func (w *Monitor) Run() {
	var last uint64
	var read, looked, listed time.Time
	var cost time.Duration // of the last list
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		list, more := w.s.Events.After(last)
		for i := range list {
			w.event(&list[i], list[i].ID-last-1)
			last = list[i].ID
		}
		select {
		case <-w.s.Running().Done():
			return
		case <-more:
			driver.SleepJitter(w.s.Running(), 50*time.Millisecond) // many come at once
		case <-w.read:
			read = time.Now()
			timer.Reset(looked.Add(time.Second).Sub(read))
		case <-timer.C:
			pause := min(100*cost, time.Minute)
			if time.Since(read) < 20*time.Second {
				pause = 4 * cost
			}
			began := time.Now()
			all := w.err != nil || began.Sub(listed) >= pause
			w.look(all)
			if looked = time.Now(); all {
				listed, cost = looked, looked.Sub(began)
			}
			timer.Reset(3 * time.Second)
		}
	}
}

// Touch tells that somebody reads the console. If nobody did for a while, it waits a moment for a new look.
func (w *Monitor) Touch() {
	select {
	case w.read <- struct{}{}:
	default:
	}
	w.mu.Lock()
	fresh, old := w.fresh, time.Since(w.looked) > 2*time.Second && len(w.sorted) < 10_000
	w.mu.Unlock()
	if old {
		select {
		case <-fresh:
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// Updated is closed after the next look.
func (w *Monitor) Updated() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.fresh
}

// look sees whether the store answers, and all its locks if asked.
func (w *Monitor) look(all bool) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(w.s.Running(), 3*time.Second)
	_, err := w.s.Inspect(ctx, auth.Local, "holdfast")
	cancel()
	took, cut := time.Since(began), false
	if err == nil {
		w.mu.Lock()
		w.answered = began
		w.mu.Unlock()
		if !all {
			return
		}
	}
	if err == nil {
		for r, failed := range w.s.List(w.s.Running(), auth.Local, "") {
			if err = failed; err != nil {
				break
			}
			if cut = w.see(&r) > mostLocks; cut {
				break
			}
		}
	}
	if err == nil {
		w.show(w.sort(began, cut), time.Now(), took, nil)
	} else {
		w.show(w.sorted, w.looked, took, err)
	}
}

// show gives readers the result of a look.
func (w *Monitor) show(sorted []*Lock, looked time.Time, took time.Duration, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sorted, w.looked, w.err = sorted, looked, err
	if took > 2*w.took || took < w.took/2 { // so that it seldom changes
		w.took = max(took, 100*time.Microsecond)
	}
	close(w.fresh)
	w.fresh = make(chan struct{})
}

// sort ends the locks that were not seen since a look began, and sorts the others.
func (w *Monitor) sort(began time.Time, cut bool) []*Lock {
	w.mu.Lock()
	now := time.Now()
	sorted := make([]*Lock, 0, len(w.locks))
	m := w.minute(now)
	m.Held, m.Waiting = 0, 0
	for name, l := range w.locks {
		if l.Seen.Before(began) {
			if !cut {
				w.compare(l, &Lock{Name: name, Seen: now})
			}
			delete(w.locks, name)
			continue
		}
		sorted = append(sorted, l)
		if m.Held += len(l.Holders); !l.Election() {
			m.Waiting += l.Waiting
		}
		m.Wait = max(m.Wait, now.Sub(l.WaitingSince(now)))
	}
	w.mu.Unlock() // since this takes long
	slices.SortFunc(sorted, func(a, b *Lock) int {
		return cmp.Or(a.WaitingSince(now).Compare(b.WaitingSince(now)), a.HeldSince(now).Compare(b.HeldSince(now)), cmp.Compare(a.Name, b.Name))
	})
	return sorted
}

// Lock looks at a single name, and gives what is known of it.
func (w *Monitor) Lock(ctx context.Context, name string) (*Lock, error) {
	r, err := w.s.Inspect(ctx, auth.Local, name)
	if err != nil {
		return nil, err
	}
	w.see(&r)
	return w.LastSeen(name), nil
}

// LastSeen is what was known of a name when it was seen last.
func (w *Monitor) LastSeen(name string) *Lock {
	w.mu.Lock()
	defer w.mu.Unlock()
	if l := w.locks[name]; l != nil {
		return l
	}
	return &Lock{Name: name, Seen: time.Now(), MedianHold: w.usual(name)}
}

// see takes over what the store tells of a name, and gives the number of names.
func (w *Monitor) see(r *holdfast.LockInfo) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	now, old := time.Now(), w.locks[r.Name]
	if old == nil {
		old = &Lock{Name: r.Name}
	}
	last := old.Seen
	if p := w.pasts[r.Name]; p != nil && p.touched.After(last) { // when the hold before ended
		last = p.touched
	}
	l := &Lock{Name: r.Name, Seen: now, Waiting: len(r.Waiters)}
	l.Holders = parties(r.Holders, old.Holders, last, now)
	slices.SortStableFunc(l.Holders, func(a, b Contender) int { return a.Since.Compare(b.Since) })
	l.Waiters = parties(r.Waiters[:min(len(r.Waiters), mostWaiters)], old.Waiters, time.Time{}, now)
	w.compare(old, l)
	if len(r.Holders)+len(r.Waiters) == 0 {
		delete(w.locks, r.Name)
		return len(w.locks)
	}
	l.MedianHold = w.usual(l.Name)
	if !l.Election() {
		held := now.Sub(l.HeldSince(now))
		l.Late = held > TooLong && l.MedianHold > 0 && held > 10*l.MedianHold
		l.WaitsLong = now.Sub(l.WaitingSince(now)) > TooLong
	}
	w.locks[l.Name] = l
	return len(w.locks)
}

// parties keeps the times of those that were seen before, so that they do not tremble. The store tells since when
// somebody has asked for a name; who did not hold it at the last look holds it since then at most.
func parties(from []holdfast.Contender, old []Contender, last, now time.Time) []Contender {
	list := make([]Contender, len(from))
	for i, f := range from {
		p := Contender{Label: f.Label, Owner: f.Owner, Limit: f.Limit, Token: f.Token, Since: now.Add(-f.Age), TTL: f.TTL}
		if f.ExpiresIn > 0 {
			p.Expiry = now.Add(f.ExpiresIn)
		}
		if q := p.in(old); q != nil {
			p.Since = q.Since
			if p.Expiry.Sub(q.Expiry).Abs() < time.Second {
				p.Expiry = q.Expiry
			}
		} else if p.Since.Before(last) {
			p.Since = last
		}
		list[i] = p
	}
	return list
}

func (l *Lock) Limit() int {
	if len(l.Holders) == 0 {
		return 1
	}
	return l.Holders[0].Limit
}

func (l *Lock) Holder() string {
	if len(l.Holders) == 0 {
		return ""
	}
	return l.Holders[0].Label
}

// Matches tells whether a name, or the label of a holder or waiter, has q in it, which is in lower case.
func (l *Lock) Matches(q string) bool {
	has := func(p Contender) bool { return strings.Contains(strings.ToLower(p.Label), q) }
	return strings.Contains(strings.ToLower(l.Name), q) || slices.ContainsFunc(l.Holders, has) ||
		slices.ContainsFunc(l.Waiters, has)
}
