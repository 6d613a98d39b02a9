package mysqllock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

const (
	// lookahead is how many entries a poll reads beyond the holders. Waiters within it know their exact position.
	lookahead = 8

	// A poller retries a failed poll for a while before it tells its waiters, because each of them then joins again.
	pollRetryPeriod = time.Second
	pollRetryDelay  = 50 * time.Millisecond
)

// A poller serves all of this client's calls to Acquire for one lock. One goroutine polls and refreshes on behalf of
// all that wait, so that a crowd costs few requests and its first waiter does not queue for a connection behind the
// rest.
type poller struct {
	store *leaseStore
	name  string
	users int           // the number of calls; guarded by store.mu
	joins chan struct{} // has one element for each call to holdfast_join in flight
	wake  chan struct{} // makes the goroutine poll at once

	mu      sync.Mutex
	waiters []*waiter // in queue order
	polling bool      // the goroutine is running
	held    error     // the latest ErrHeld, unless the store has failed since

	holders int // the number of holders that the latest poll read; private to the goroutine
}

// A waiter is a call to Acquire that has a queue entry.
type waiter struct {
	entry
	request *driver.Request
	done    chan struct{} // closed once hold or err is set
	hold    *driver.Hold
	err     error

	// These are private to the poller's goroutine.
	refreshedAt driver.Instant
	pacer       pacer
}

// joinPoller returns the poller for a lock. The caller must call leavePoller.
func (s *leaseStore) joinPoller(name string) *poller {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.pollers[name]
	if p == nil {
		p = &poller{store: s, name: name, joins: make(chan struct{}, s.joinsPerLock), wake: make(chan struct{}, 1)}
		s.pollers[name] = p
	}
	p.users++
	return p
}

func (s *leaseStore) leavePoller(p *poller) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.users--
	if p.users == 0 {
		delete(s.pollers, p.name)
	}
}

// wakePoller tells this client's waiters for a lock, if there are any, that its queue has changed.
func (s *leaseStore) wakePoller(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.pollers[name]; p != nil {
		p.wakeUp()
	}
}

func (p *poller) wakeUp() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// admitJoin admits the calls to holdfast_join. The server runs them one at a time for each lock, so letting a
// crowd fill the gate would gain nothing and delay all other requests.
func (p *poller) admitJoin(ctx context.Context, request func(context.Context) error) error {
	start := driver.Now()
	select {
	case p.joins <- struct{}{}:
		defer func() { <-p.joins }()
		return p.store.gate.Do(ctx, request)
	case <-ctx.Done():
	}
	if driver.Instant(p.store.answeredAt.Load()) > start {
		return fmt.Errorf("%w: this client has too many requests in flight for the lock", driver.ErrOverloaded)
	}
	return classify(context.Cause(ctx))
}

// waitReason returns the latest ErrHeld for the lock if there is one, and otherwise err.
func (p *poller) waitReason(err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return cmp.Or(p.held, err)
}

// wait blocks until the entry of a is granted. It returns errRejoin if the entry is gone, and ErrHeld if ctx is done.
func (p *poller) wait(ctx context.Context, r *driver.Request, a arrival) (*driver.Hold, error) {
	w := &waiter{entry: a.entry, request: r, done: make(chan struct{}), refreshedAt: a.sent}
	held := driver.HeldError(a.firstLabel)
	p.add(w, held)
	select {
	case <-w.done:
		return w.hold, w.err
	case <-ctx.Done():
	}
	err := p.waitReason(held)
	p.finish(w, nil, err)
	return w.hold, w.err
}

// add inserts a waiter, and starts the goroutine if necessary.
func (p *poller) add(w *waiter, held error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i, _ := slices.BinarySearchFunc(p.waiters, w, func(a, b *waiter) int { return cmp.Compare(a.token, b.token) })
	p.waiters = slices.Insert(p.waiters, i, w)
	p.held = held
	switch {
	case !p.polling:
		p.polling = true
		p.store.background.Go(p.run)
	case i == 0 || w.token == p.waiters[0].token || w.request.TTL/3 < maxPollInterval:
		p.wakeUp() // the goroutine may be sleeping for longer than this waiter can afford
	}
}

// finish ends a wait, unless it has already ended.
func (p *poller) finish(w *waiter, h *driver.Hold, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.waiters, w)
	if i < 0 {
		return
	}
	p.waiters = slices.Delete(p.waiters, i, i+1)
	w.hold = h
	w.err = err
	close(w.done)
}

func (p *poller) setHeld(held error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held = held
}

// nextRound returns the current waiters. If there are none, the goroutine must exit.
func (p *poller) nextRound() []*waiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.polling = len(p.waiters) > 0
	return slices.Clone(p.waiters)
}

// run polls and refreshes until no waiters are left.
func (p *poller) run() {
	ctx := p.store.ctx
	var failingSince driver.Instant
	for {
		// A read says nothing about the entries that were created after it was sent, so a round's waiters are fixed.
		waiters := p.nextRound()
		if len(waiters) == 0 {
			return
		}
		start := driver.Now()
		next, err := p.round(ctx, waiters)
		if err == nil {
			failingSince = 0
			p.sleepUntil(ctx, next)
			continue
		}

		failingSince = cmp.Or(failingSince, start)
		if ctx.Err() == nil && driver.IsTemporary(err) && driver.Now().Sub(failingSince) < pollRetryPeriod {
			retry.SleepJitter(ctx, pollRetryDelay)
			continue
		}
		p.setHeld(nil)
		for _, w := range waiters {
			p.finish(w, nil, err)
		}
	}
}

func (p *poller) sleepUntil(ctx context.Context, next driver.Instant) {
	sleep := next.Sub(driver.Now())
	if sleep <= 0 {
		return
	}
	select {
	case <-time.After(sleep - rand.N(sleep/2+1)): // the jitter keeps clients from polling in step
	case <-p.wake:
	case <-ctx.Done():
	}
}

// round serves the waiters once, and returns when the next round is due.
func (p *poller) round(ctx context.Context, waiters []*waiter) (driver.Instant, error) {
	nextRefresh, err := p.refresh(ctx, waiters)
	if err != nil {
		return 0, err
	}
	nextPoll, err := p.poll(ctx, waiters)
	return min(nextRefresh, nextPoll), err
}

// refresh extends the waiters' entries if any is due, and returns when the next one will be.
func (p *poller) refresh(ctx context.Context, waiters []*waiter) (driver.Instant, error) {
	now := driver.Now()
	if next := nextRefresh(waiters); next > now {
		return next, nil
	}
	// Taking along the entries that will be due soon keeps the batches large.
	byTTL := map[time.Duration][]*waiter{}
	for _, w := range waiters {
		if ttl := w.request.TTL; now.Sub(w.refreshedAt) >= ttl/8 {
			byTTL[ttl] = append(byTTL[ttl], w)
		}
	}
	for ttl, group := range byTTL {
		for batch := range slices.Chunk(group, maxExtendBatch) {
			if err := p.extend(ctx, batch, ttl); err != nil {
				return 0, err
			}
		}
	}
	return nextRefresh(waiters), nil
}

func nextRefresh(waiters []*waiter) driver.Instant {
	next := driver.Never
	for _, w := range waiters {
		next = min(next, w.refreshedAt.Add(w.request.TTL/4))
	}
	return next
}

// extend refreshes the entries of waiters that have the same TTL, and ends the waits of those that have lost theirs.
func (p *poller) extend(ctx context.Context, waiters []*waiter, ttl time.Duration) error {
	keys := make([]key, len(waiters))
	for i, w := range waiters {
		keys[i] = w.key
	}
	x := &extension{ttl: ttl, results: map[key]error{}}
	sent := driver.Now()
	err := p.store.withTable(ctx, p.store.gate.Do, func(ctx context.Context, t table) error {
		return x.run(ctx, t, keys)
	})
	if err != nil {
		return err
	}
	for _, w := range waiters {
		// An entry that was locked gets another chance when it is next due.
		w.refreshedAt = sent
		if errors.Is(x.results[w.key], driver.ErrLost) {
			p.finish(w, nil, errRejoin)
		}
	}
	return nil
}

// poll reads the front of the queue, ends the waits that it decides, and returns when to poll again.
func (p *poller) poll(ctx context.Context, waiters []*waiter) (driver.Instant, error) {
	// Nobody is granted the lock before the first waiter, so the entries beyond its limit do not matter.
	limit := waiters[0].limit
	if limit != driver.SharedLimit {
		p.holders = min(p.holders, limit)
	}
	sent := driver.Now()
	f, err := p.store.readFront(ctx, p.name, limit, p.holders+lookahead)
	if err != nil {
		return 0, err
	}
	p.holders = f.eligible

	refusal := f.refusal()
	var first *waiter // the first that is still waiting
	for _, w := range waiters {
		position := f.index(w.key)
		switch {
		case position < 0 && f.covers(w.token):
			p.finish(w, nil, errRejoin)
		case position >= 0 && position < f.holders:
			h, err := p.store.grant(w.request, f, position)
			p.finish(w, h, err)
		case position >= 0 && position < f.eligible:
			// A waiter evicts only if that gives it the lock, so that one expiry does not cause a write from every client.
			return sent, p.store.evict(ctx, f.expired)
		case errors.Is(refusal, driver.ErrPaused):
			p.finish(w, nil, refusal)
		case first == nil:
			first = w
		}
	}
	if first == nil {
		return sent, nil
	}
	p.setHeld(refusal)
	handOffs, waitersAhead := f.distance(first.entry)
	return sent.Add(first.pacer.next(sent, driver.Now().Sub(sent), handOffs, waitersAhead)), nil
}
