package engine_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/fallback"
	"github.com/holdfast-go/holdfast/store/memlock"
	"github.com/holdfast-go/holdfast/store/quorum"
)

var seeds = flag.Int("seeds", 30, "how many seeds TestSimulation runs")

// TestSimulation runs random work on several clients over links that delay, drop, repeat and reorder messages, and
// has an oracle check the guarantees continuously. A seed does not fix Go's scheduler, so a failure prints the lock's
// recent history. To repeat one seed, pass -seeds and -run TestSimulation/^SEED$ with -count.
func TestSimulation(t *testing.T) {
	for seed := range uint64(*seeds) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { newSimulation(t, seed).run() })
		})
	}
}

type topology int

const (
	oneServer topology = iota
	quorumOfThree
	withFallback
)

const (
	simulatedClients = 3
	workersPerClient = 4
	stepsPerWorker   = 25

	// Operators break only this lock, so that the others' checks need no exception.
	breakableName = "c"
)

var (
	simulatedNames = []string{"a", "b", breakableName}

	// Only sets use the names that sort first and last, so a miss usually has a free lock on either side.
	setNames = []string{"0", "1", "a", "b", "y", "z"}
)

type simulation struct {
	*oracle
	seed    uint64
	healthy bool // the links are fast and reliable, so nothing may be lost or unavailable
	links   []*link
	clients []*holdfast.Client
	runners []*once.Runner
	events  sync.Map // holdfast.EventType to *atomic.Int64
	runs    sync.Map // the idempotency keys whose work has started
	work    sync.WaitGroup
}

func newSimulation(t *testing.T, seed uint64) *simulation {
	kind := []topology{oneServer, oneServer, oneServer, quorumOfThree, withFallback}[seed%5]
	s := &simulation{oracle: newOracle(t, kind), seed: seed, healthy: seed%3 == 0}
	results := once.NewMemoryStore()
	for i := range simulatedClients {
		var links []driver.Store
		for _, server := range s.servers {
			l := newLink(server, seed<<8+uint64(len(s.links)))
			l.onApply = s.checkLeases
			s.links = append(s.links, l)
			links = append(links, l)
		}
		store := links[0]
		switch kind {
		case quorumOfThree:
			var err error
			store, err = quorum.New(t.Context(), links...)
			wantErr(t, err)
		case withFallback:
			store = fallback.New(links[0], links[1])
		case oneServer:
		}
		c := newClient(t, store, &holdfast.Options{TTL: ttl, Label: fmt.Sprint("client ", i), OnEvent: s.count})
		s.clients = append(s.clients, c)
		s.runners = append(s.runners, &once.Runner{
			Locks: c, Results: remoteResults{results, s.links[len(s.links)-1]}, AtMostOnce: true,
		})
	}
	return s
}

func (s *simulation) counter(eventType holdfast.EventType) *atomic.Int64 {
	n, _ := s.events.LoadOrStore(eventType, new(atomic.Int64))
	return n.(*atomic.Int64)
}

func (s *simulation) count(e holdfast.Event) {
	s.counter(e.Type).Add(1)
	s.note(e.Name, "%s %s, token %d: %v", e.Label, e.Type, e.Token, e.Err)
	excused := e.Name == breakableName || errors.Is(e.Err, holdfast.ErrClosed) || errors.Is(e.Err, holdfast.ErrHeldTooLong)
	switch {
	case !s.healthy:
	case e.Type == holdfast.EventUnavailable, e.Type == holdfast.EventLost && !excused:
		s.fail(e.Name, "%s on a healthy link: %v", e.Type, e.Err)
	}
}

func (s *simulation) run() {
	random := rand.New(rand.NewPCG(s.seed, 1))
	stormCtx, stopStorms := context.WithCancel(context.Background())
	var storms sync.WaitGroup
	for _, l := range s.links {
		l.set(conditions{latency: upTo(random, 40*time.Millisecond), jitter: 10 * time.Millisecond})
		if !s.healthy {
			random := rand.New(rand.NewPCG(random.Uint64(), 0))
			storms.Go(func() { disturb(stormCtx, l, random) })
		}
	}
	for i := range simulatedClients * workersPerClient {
		w := &worker{simulation: s, index: i % simulatedClients, random: rand.New(rand.NewPCG(random.Uint64(), 0))}
		s.work.Go(w.run)
	}
	s.work.Go(func() {
		time.Sleep(time.Minute + upTo(random, 2*time.Minute))
		wantErr(s.t, s.clients[0].Close())
	})
	s.work.Wait()

	stopStorms()
	storms.Wait()
	for _, l := range s.links {
		l.set(conditions{})
	}
	time.Sleep(maxRepeatDelay + 10*ttl) // anything left after this is being renewed by mistake
	s.checkEmpty()
	for _, c := range s.clients {
		wantErr(s.t, c.Close())
	}
	for _, l := range s.links {
		l.inFlight.Wait()
	}
	synctest.Wait()
	s.checkEvents()
}

// disturb keeps changing a link's conditions until ctx is done.
func disturb(ctx context.Context, l *link, random *rand.Rand) {
	choices := []conditions{
		{},
		{latency: 5 * time.Millisecond, jitter: 20 * time.Millisecond, repeat: 0.2},
		{latency: 20 * time.Millisecond, jitter: 100 * time.Millisecond, loss: 0.05, repeat: 0.1},
		{latency: 20 * time.Millisecond, loss: 0.3},
		{latency: 300 * time.Millisecond, jitter: 200 * time.Millisecond},
		{jitter: 4 * time.Second, repeat: 0.1},
		{loss: 1},
		{err: driver.ErrUnavailable},
		{err: driver.ErrDenied},
	}
	for retry.SleepJitter(ctx, upTo(random, 3*ttl)) {
		// Favor the milder conditions, so that most work gets done.
		l.set(choices[min(random.IntN(len(choices)), random.IntN(len(choices)))])
	}
}

func (s *simulation) checkEvents() {
	n := func(eventType holdfast.EventType) int64 { return s.counter(eventType).Load() }
	acquired := n(holdfast.EventAcquired)
	if want := acquired + n(holdfast.EventFailed); n(holdfast.EventWaiting) != want {
		s.t.Errorf("%d acquires started, but %d ended", n(holdfast.EventWaiting), want)
	}
	if ended := n(holdfast.EventReleased) + n(holdfast.EventLost); acquired != ended {
		s.t.Errorf("%d leases began, but %d ended", acquired, ended)
	}
	if n(holdfast.EventUnavailable) != n(holdfast.EventAvailable) {
		s.t.Errorf("%d outages began, but %d ended", n(holdfast.EventUnavailable), n(holdfast.EventAvailable))
	}
	if acquired < 30 {
		s.t.Errorf("only %d acquires were granted", acquired)
	}
}

// A worker is one goroutine of an application.
type worker struct {
	*simulation
	index  int // of its client
	random *rand.Rand
}

func (w *worker) oneIn(n int) bool { return w.random.IntN(n) == 0 }

func (w *worker) run() {
	for range stepsPerWorker {
		name := simulatedNames[w.random.IntN(len(simulatedNames))]
		ctx, cancel := context.WithCancel(context.Background())
		switch w.random.IntN(6) {
		case 0:
			ctx, cancel = context.WithTimeout(ctx, upTo(w.random, 50*time.Millisecond))
		case 1:
			time.AfterFunc(upTo(w.random, ttl), cancel)
		case 2:
			w.cancelAtNextRelease(name, cancel)
		}
		switch w.random.IntN(12) {
		case 0, 1:
			w.acquireAll(ctx)
		case 2:
			w.runOnce(ctx)
		case 3:
			w.breakLock(ctx)
		default:
			w.acquireOne(ctx, name)
		}
		cancel()
		if w.oneIn(3) {
			time.Sleep(upTo(w.random, ttl))
		}
	}
}

// A plan is a random choice of options.
type plan struct {
	opts    []holdfast.AcquireOption
	limit   int
	minimum time.Duration
	timed   bool
}

func (w *worker) newPlan() plan {
	p := plan{limit: driver.ExclusiveLimit}
	add := func(opt holdfast.AcquireOption) { p.opts = append(p.opts, opt) }
	switch {
	case w.oneIn(6):
		p.limit = driver.SharedLimit
		add(holdfast.Shared())
	case w.oneIn(6) && w.kind != quorumOfThree:
		p.limit = 2
		add(holdfast.Limit(p.limit))
	}
	if w.oneIn(3) {
		add(holdfast.Wait(max(0, upTo(w.random, 3*ttl)-ttl)))
	}
	if w.oneIn(5) {
		add(holdfast.TTL([]time.Duration{ttl / 2, 3 * ttl}[w.random.IntN(2)]))
	}
	if w.oneIn(8) {
		p.minimum = upTo(w.random, 3*ttl)
		p.timed = true
		add([]holdfast.AcquireOption{holdfast.HoldAtLeast(p.minimum), holdfast.Scheduled(p.minimum)}[w.random.IntN(2)])
	}
	if w.oneIn(8) {
		p.timed = true
		add(holdfast.HoldAtMost(p.minimum + 1 + upTo(w.random, ttl)))
	}
	return p
}

// checkError verifies that a failed call reports a reason that the caller can act on.
func (w *worker) checkError(ctx context.Context, name string, err error) {
	switch {
	case errors.Is(err, holdfast.ErrClosed), ctx.Err() != nil && errors.Is(err, ctx.Err()):
	case errors.Is(err, holdfast.ErrHeld) && errors.Is(err, holdfast.ErrUnavailable):
		w.fail(name, "ambiguous error: %v", err)
	case errors.Is(err, holdfast.ErrHeld):
	case errors.Is(err, holdfast.ErrUnavailable) && !w.healthy:
	case name == breakableName && strings.Contains(err.Error(), "expired before the grant arrived"):
		// An operator broke the grant, and the wait ended before the next attempt.
	default:
		w.fail(name, "unexpected error: %v", err)
	}
}

func (w *worker) acquireOne(ctx context.Context, name string) {
	c, p := w.clients[w.index], w.newPlan()
	var canceledAt atomic.Int64
	stop := context.AfterFunc(ctx, func() { canceledAt.Store(int64(driver.Now())) })
	start := time.Now()
	lease, err := c.Acquire(ctx, name, p.opts...)
	stop()
	if at := driver.Instant(canceledAt.Load()); at != 0 && at != driver.Now() {
		w.fail(name, "Acquire returned %v after its context was done", driver.Now().Sub(at))
	}
	if err != nil {
		w.checkError(ctx, name, err)
		return
	}
	u := &use{Lease: lease, client: c, limit: p.limit}
	w.begin(u, start.Add(onServerClock(p.minimum)))

	if w.oneIn(5) {
		w.reenter(u, p)
	}
	w.hold(lease)
	switch {
	case w.oneIn(5) && w.kind == oneServer && !p.timed:
		w.sendHandle(u)
	case w.oneIn(8):
		_ = lease.ReleaseAfter(upTo(w.random, 2*ttl) - ttl/2)
	default:
		w.release(lease)
	}
}

// hold keeps a lease for a while. Half of them end at once, so that they can be handed off.
func (w *worker) hold(l *holdfast.Lease) {
	for left := upTo(w.random, 4*ttl) - 2*ttl; left > 0; left -= ttl / 10 {
		time.Sleep(min(left, ttl/10))
		if w.oneIn(30) {
			_ = l.Renew(context.Background())
		}
		w.checkLeases(l.Name())
	}
}

func (w *worker) release(l *holdfast.Lease) {
	w.cancelWaiters(l.Name())
	_ = l.Release()
	if l.Valid() || l.Context().Err() == nil {
		w.fail(l.Name(), "the lease is still active after Release")
	}
}

func (w *worker) reenter(outer *use, p plan) {
	inner, err := outer.client.Acquire(outer.Context(), outer.Name(), append(p.opts, holdfast.Reentrant())...)
	if err != nil {
		return
	}
	w.begin(&use{Lease: inner, client: outer.client, limit: outer.limit, outer: outer}, time.Time{})
	delay := upTo(w.random, ttl)
	w.work.Go(func() {
		time.Sleep(delay)
		_ = inner.Release()
	})
}

// sendHandle detaches a lease and delivers its handle, sometimes twice.
func (w *worker) sendHandle(u *use) {
	handle, err := u.Detach(context.Background())
	if err != nil {
		w.release(u.Lease)
		return
	}
	if w.oneIn(4) {
		c := w.clients[w.random.IntN(simulatedClients)]
		if renewed, _, err := c.RenewHandle(context.Background(), handle, 2*ttl); err == nil {
			_ = c.ReleaseHandle(context.Background(), renewed, 0)
		}
		return
	}
	released := new(atomic.Bool)
	for range 1 + w.random.IntN(2) {
		adopter := &worker{w.simulation, w.random.IntN(simulatedClients), rand.New(rand.NewPCG(w.random.Uint64(), 0))}
		w.work.Go(func() { adopter.adopt(handle, u, released) })
	}
}

func (w *worker) adopt(handle string, original *use, released *atomic.Bool) {
	time.Sleep(upTo(w.random, ttl/2))
	c := w.clients[w.index]
	lease, err := c.Adopt(context.Background(), handle)
	if err != nil {
		return
	}
	if lease.Token() != original.Token() {
		w.fail(lease.Name(), "adopted token %d, want %d", lease.Token(), original.Token())
	}
	// The previous user's release may have been delayed in the network for longer than its adoption lock lasted.
	if !released.Load() || w.healthy {
		w.begin(&use{Lease: lease, client: c, limit: original.limit, adopted: true}, time.Time{})
	}
	w.hold(lease)
	released.Store(true)
	w.release(lease)
}

func (w *worker) acquireAll(ctx context.Context) {
	c, p := w.clients[w.index], w.newPlan()
	start := time.Now()
	names := slices.Clone(setNames)
	w.random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	leases, err := c.AcquireAll(ctx, names[:2+w.random.IntN(4)], p.opts...)
	if err != nil {
		w.checkError(ctx, "a", err)
		return
	}
	for _, l := range leases.All {
		w.begin(&use{Lease: l, client: c, limit: p.limit}, start.Add(onServerClock(p.minimum)))
	}
	w.hold(leases.All[0])
	_ = leases.Release()
}

func (w *worker) runOnce(ctx context.Context) {
	key := strconv.Itoa(w.random.IntN(8))
	result, err := once.Do(ctx, w.runners[w.index], key, func(context.Context) (string, error) {
		if _, repeated := w.runs.LoadOrStore(key, true); repeated {
			w.fail(once.LockPrefix+key, "the work ran twice")
		}
		time.Sleep(upTo(w.random, ttl))
		return key, nil
	})
	if err == nil && result != key {
		w.fail(once.LockPrefix+key, "result %q, want %q", result, key)
	}
}

func (w *worker) breakLock(ctx context.Context) {
	c := w.clients[w.index]
	info, err := c.Inspect(ctx, breakableName)
	if err != nil || len(info.Holders) == 0 || w.kind != oneServer {
		return
	}
	owner := info.Holders[0].Owner
	w.excuse(owner)
	_ = c.Break(ctx, breakableName, owner, "")
}

// An oracle sees every lease and the servers' true state.
type oracle struct {
	t       *testing.T
	kind    topology
	servers []driver.Store

	mu     sync.Mutex
	locks  map[string]*lockState
	broken map[string]bool // by owner

	historyMu sync.Mutex // separate, because checking a lease can emit an event
	history   map[string][]string
	start     time.Time
}

type lockState struct {
	uses      []*use
	lastToken uint64    // of an exclusive lease
	notBefore time.Time // when the last exclusive lease's minimum hold time ends
	cancels   []context.CancelFunc
}

// A use is a lease and how it was obtained.
type use struct {
	*holdfast.Lease
	client  *holdfast.Client
	limit   int
	outer   *use // for a reentrant lease
	adopted bool
}

func newOracle(t *testing.T, kind topology) *oracle {
	o := &oracle{
		t: t, kind: kind, start: time.Now(),
		locks: map[string]*lockState{}, broken: map[string]bool{}, history: map[string][]string{},
	}
	for range map[topology]int{oneServer: 1, withFallback: 2, quorumOfThree: 3}[kind] {
		o.servers = append(o.servers, memlock.New())
	}
	for _, name := range slices.Concat(simulatedNames, setNames) {
		o.locks[name] = &lockState{}
	}
	return o
}

func (o *oracle) note(name, format string, args ...any) {
	o.historyMu.Lock()
	defer o.historyMu.Unlock()
	o.history[name] = append(o.history[name], fmt.Sprintf("%12v  ", time.Since(o.start))+fmt.Sprintf(format, args...))
}

// fail reports the first violation, with the lock's recent history.
func (o *oracle) fail(name, format string, args ...any) {
	o.historyMu.Lock()
	defer o.historyMu.Unlock()
	if o.t.Failed() {
		return
	}
	history := o.history[name]
	history = history[max(len(history)-20, 0):]
	o.t.Errorf("lock %q at %v: %s\n%s", name, time.Since(o.start), fmt.Sprintf(format, args...),
		strings.Join(history, "\n"))
}

func (o *oracle) excuse(owner string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.broken[owner] = true
}

// cancelAtNextRelease arranges for a waiter to give up at the moment when it may be handed the lock.
func (o *oracle) cancelAtNextRelease(name string, cancel context.CancelFunc) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.locks[name].cancels = append(o.locks[name].cancels, cancel)
}

func (o *oracle) cancelWaiters(name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, cancel := range o.locks[name].cancels {
		cancel()
	}
	o.locks[name].cancels = nil
}

// begin checks a new lease against the lock's other leases. The lock must stay taken until keepUntil.
func (o *oracle) begin(u *use, keepUntil time.Time) {
	defer o.checkLeases(u.Name())
	o.mu.Lock()
	defer o.mu.Unlock()
	name, lock := u.Name(), o.locks[u.Name()]
	if !u.Valid() || o.broken[u.Owner()] {
		return
	}
	if u.outer != nil && u.outer.Owner() == u.Owner() {
		lock.uses = append(lock.uses, u)
		return
	}
	u.outer = nil // the enclosing lease had ended, so this is a new grant

	holders, smallestLimit := map[*use]bool{}, driver.MaxLimit
	for _, other := range append(lock.uses, u) {
		// A fallback promises exclusion only within one client.
		if other.Valid() && !o.broken[other.Owner()] && (o.kind != withFallback || other.client == u.client) {
			if other.outer != nil {
				other = other.outer
			}
			holders[other] = true
			if other.limit != driver.SharedLimit {
				smallestLimit = min(smallestLimit, other.limit)
			}
		}
	}
	if len(holders) > smallestLimit {
		o.fail(name, "%d valid leases, want at most %d", len(holders), smallestLimit)
	}
	lock.uses = append(lock.uses, u)

	if o.kind != oneServer || u.adopted || name == breakableName {
		return
	}
	if time.Now().Before(lock.notBefore) {
		o.fail(name, "granted %v before the previous minimum hold time ended", time.Until(lock.notBefore))
	}
	if u.Token() <= lock.lastToken {
		o.fail(name, "token %d after %d", u.Token(), lock.lastToken)
	}
	if u.limit == driver.ExclusiveLimit {
		lock.lastToken = u.Token()
		lock.notBefore = keepUntil
	}
}

// checkLeases verifies that the store keeps each valid lease on the lock at least until the lease's deadline. That
// finds a bug long before it happens to produce two holders.
func (o *oracle) checkLeases(name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	lock := o.locks[name]
	if lock == nil {
		return
	}
	lock.uses = slices.DeleteFunc(lock.uses, func(u *use) bool { return !u.Valid() || o.broken[u.Owner()] })
	for _, u := range lock.uses {
		// The order matters, because a renewal or a release may happen in between.
		deadline, _ := u.Deadline()
		kept := o.isKept(u, time.Until(deadline))
		if !kept && u.Valid() {
			o.fail(name, "%s trusts token %d for another %v, but the store has %+v",
				u.Label(), u.Token(), time.Until(deadline), snapshot(o.servers[0], name, true))
		}
	}
}

func (o *oracle) isKept(u *use, d time.Duration) bool {
	keeps := func(c driver.Contender) bool {
		// A quorum may use a different owner on each member.
		ours := c.Owner == u.Owner() || o.kind == quorumOfThree && c.Label == u.Label()
		return ours && c.ExpiresIn >= d
	}
	votes := 0
	for _, server := range o.servers {
		for _, info := range snapshot(server, u.Name(), true) {
			if slices.ContainsFunc(info.Holders, keeps) {
				votes++
			}
		}
	}
	if o.kind == quorumOfThree {
		return votes >= 2
	}
	return votes >= 1
}

func (o *oracle) checkEmpty() {
	for _, server := range o.servers {
		for _, info := range snapshot(server, "", false) {
			o.fail(info.Name, "left behind: %+v", info)
		}
	}
}
