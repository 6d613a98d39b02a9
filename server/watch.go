package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

const (
	mostLocks   = 1_000_000   // that the console shows
	mostWaiters = 100         // that it shows of a lock
	tooLong     = time.Minute // to wait, and to hold a lock that is usually held for a tenth of the time
	elections   = "leader/"   // names of holdfast.Client.Lead: who waits there only stands by
)

// watch looks at the store while the server runs, for the console: while somebody reads it, once a second; all locks
// at most a fifth of the time. Else less often. A lock in it does not change; it is replaced.
type watch struct {
	s     *Server
	start sync.Once
	key   string        // for the secrets in forms
	read  chan struct{} // somebody reads the console
	began time.Time

	mu       sync.Mutex
	locks    map[string]*lock
	sorted   []*lock       // of the last look at all: longest wait first, then longest hold
	fresh    chan struct{} // closed after the next look
	looked   time.Time     // when all locks were seen last
	answered time.Time
	took     time.Duration // of a request for one name
	err      error         // of the last look
	history

	once runs
}

type lock struct {
	name      string
	seen      time.Time
	holders   []party
	waiters   []party // the first of them
	waiting   int
	usual     time.Duration // hold; 0 if that is not known
	late      bool          // held for too long
	waitsLong bool
}

type party struct {
	label, owner string
	limit        int
	token        uint64
	since        time.Time // when it began to hold or to wait
	ends         time.Time // of a hold that is not renewed; may be zero
	ttl          time.Duration
}

// failing tells whether a hold is not renewed. One that was just handed over begins with a short time.
func (p *party) failing(now time.Time) bool {
	return !p.ends.IsZero() && now.Sub(p.since) > 5*time.Second && p.ends.Sub(now) < p.ttl/2
}

// in finds the same hold or wait in a list. Those of our own process have no owner while they wait.
func (p *party) in(list []party) *party {
	for i := range list {
		if q := &list[i]; q.owner == p.owner &&
			(p.owner != "" || q.label == p.label && q.since.Sub(p.since).Abs() < time.Second) {
			return q
		}
	}
	return nil
}

func (l *lock) election() bool { return strings.HasPrefix(l.name, elections) }

// waits is since when the first waiter waits, or now.
func (l *lock) waits(now time.Time) time.Time {
	if len(l.waiters) == 0 || l.election() {
		return now
	}
	return l.waiters[0].since
}

func (l *lock) held(now time.Time) time.Time {
	if len(l.holders) == 0 {
		return now
	}
	return l.holders[0].since
}

func newWatch(s *Server) *watch {
	w := &watch{
		s: s, key: rand.Text(), read: make(chan struct{}, 1), began: time.Now(),
		locks: map[string]*lock{}, fresh: make(chan struct{}),
	}
	w.pasts, w.fronts = map[string]*past{}, map[string]*durations{}
	return w
}

// run looks at the store, and takes over what the events of this server tell, until the server is closed.
func (w *watch) run() {
	var last uint64
	var read, looked, listed time.Time
	var cost time.Duration // of the last list
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		list, more := w.s.events.after(last)
		for i := range list {
			w.event(&list[i], list[i].ID-last-1)
			last = list[i].ID
		}
		select {
		case <-w.s.ctx.Done():
			return
		case <-more:
			driver.SleepJitter(w.s.ctx, 50*time.Millisecond) // many come at once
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

// reads tells that somebody reads the console. If nobody did for a while, it waits a moment for a new look.
func (w *watch) reads() {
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

// next is closed after the next look.
func (w *watch) next() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.fresh
}

// look sees whether the store answers, and all its locks if asked.
func (w *watch) look(all bool) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(w.s.ctx, 3*time.Second)
	_, err := w.s.locks.Inspect(ctx, "holdfast")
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
		for r, failed := range w.s.locks.List(w.s.ctx, "") {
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
func (w *watch) show(sorted []*lock, looked time.Time, took time.Duration, err error) {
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
func (w *watch) sort(began time.Time, cut bool) []*lock {
	w.mu.Lock()
	now := time.Now()
	sorted := make([]*lock, 0, len(w.locks))
	m := w.minute(now)
	m.held, m.waiting = 0, 0
	for name, l := range w.locks {
		if l.seen.Before(began) {
			if !cut {
				w.compare(l, &lock{name: name, seen: now})
			}
			delete(w.locks, name)
			continue
		}
		sorted = append(sorted, l)
		if m.held += len(l.holders); !l.election() {
			m.waiting += l.waiting
		}
		m.wait = max(m.wait, now.Sub(l.waits(now)))
	}
	w.mu.Unlock() // since this takes long
	slices.SortFunc(sorted, func(a, b *lock) int {
		return cmp.Or(a.waits(now).Compare(b.waits(now)), a.held(now).Compare(b.held(now)), cmp.Compare(a.name, b.name))
	})
	return sorted
}

// one looks at a single name, and gives what is known of it.
func (w *watch) one(ctx context.Context, name string) (*lock, error) {
	r, err := w.s.locks.Inspect(ctx, name)
	if err != nil {
		return nil, err
	}
	w.see(&r)
	return w.last(name), nil
}

// last is what was known of a name when it was seen last.
func (w *watch) last(name string) *lock {
	w.mu.Lock()
	defer w.mu.Unlock()
	if l := w.locks[name]; l != nil {
		return l
	}
	return &lock{name: name, seen: time.Now(), usual: w.usual(name)}
}

// see takes over what the store tells of a name, and gives the number of names.
func (w *watch) see(r *holdfast.LockInfo) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	now, old := time.Now(), w.locks[r.Name]
	if old == nil {
		old = &lock{name: r.Name}
	}
	last := old.seen
	if p := w.pasts[r.Name]; p != nil && p.touched.After(last) { // when the hold before ended
		last = p.touched
	}
	l := &lock{name: r.Name, seen: now, waiting: len(r.Waiters)}
	l.holders = parties(r.Holders, old.holders, last, now)
	slices.SortStableFunc(l.holders, func(a, b party) int { return a.since.Compare(b.since) })
	l.waiters = parties(r.Waiters[:min(len(r.Waiters), mostWaiters)], old.waiters, time.Time{}, now)
	w.compare(old, l)
	if len(r.Holders)+len(r.Waiters) == 0 {
		delete(w.locks, r.Name)
		return len(w.locks)
	}
	l.usual = w.usual(l.name)
	if !l.election() {
		held := now.Sub(l.held(now))
		l.late = held > tooLong && l.usual > 0 && held > 10*l.usual
		l.waitsLong = now.Sub(l.waits(now)) > tooLong
	}
	w.locks[l.name] = l
	return len(w.locks)
}

// parties keeps the times of those that were seen before, so that they do not tremble. The store tells since when
// somebody has asked for a name; who did not hold it at the last look holds it since then at most.
func parties(from []holdfast.Contender, old []party, last, now time.Time) []party {
	list := make([]party, len(from))
	for i, f := range from {
		p := party{label: f.Label, owner: f.Owner, limit: f.Limit, token: f.Token, since: now.Add(-f.Age), ttl: f.TTL}
		if f.ExpiresIn > 0 {
			p.ends = now.Add(f.ExpiresIn)
		}
		if q := p.in(old); q != nil {
			p.since = q.since
			if p.ends.Sub(q.ends).Abs() < time.Second {
				p.ends = q.ends
			}
		} else if p.since.Before(last) {
			p.since = last
		}
		list[i] = p
	}
	return list
}
