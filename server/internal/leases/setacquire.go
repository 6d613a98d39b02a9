package leases

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/deadlock"
	"github.com/holdfast-go/holdfast/internal/handle"
	"github.com/holdfast-go/holdfast/internal/lockset"
	"github.com/holdfast-go/holdfast/internal/storepolicy"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// A setAcquisition is one attempt to acquire a set of locks. It implements [lockset.Set].
//
// Until the set is complete, its holds have a TTL as short as that of a queue entry, and the request renews them. So a
// caller that dies while it waits blocks those locks no longer than it blocks the lock that it waits for. A last
// renewal gives every hold the TTL of the lease, and proves that none has been lost.
type setAcquisition struct {
	m        *Manager
	caller   *auth.Caller
	request  *SetRequest
	locks    []*driver.Request // sorted by name
	shortTTL time.Duration
	waited   []time.Duration // for each lock

	ctx    context.Context // for the first lock; its cause is a *SetError once a hold is lost
	nested context.Context // for the other locks, which are nested calls

	// These change between the calls of lockset.Acquire.
	offset    int            // of the indexes that package lockset passes
	waitUntil driver.Instant // 0 while the set tries the locks of TryFirst

	mu    sync.Mutex
	holds []*driver.Hold // of the first locks; only keepAlive reads them concurrently with Keep
}

func newSetAcquisition(m *Manager, caller *auth.Caller, r *SetRequest, locks []*driver.Request) *setAcquisition {
	s := &setAcquisition{
		m: m, caller: caller, request: r, locks: locks, shortTTL: locks[0].TTL, waited: make([]time.Duration, len(locks)),
	}
	if !m.svc.SessionBound() { // there, a short TTL would shorten the session
		// As with queue entries, a longer TTL keeps many renewals from overloading the store.
		load := time.Duration(int64(len(locks))+m.svc.Quota.Waits(caller)) * entryTTLPerWait
		short := min(max(load.Truncate(time.Second), storepolicy.OrphanTTL), driver.DefaultTTL)
		s.shortTTL = min(s.shortTTL, max(short, m.svc.Store.Info().MinTTL))
	}
	return s
}

// run returns the holds of all locks, with the TTL of the leases. After a failure, it gives back what it may.
func (s *setAcquisition) run(ctx context.Context, wait time.Duration) ([]*driver.Hold, *SetError) {
	holding, stop := context.WithCancelCause(ctx)
	s.ctx = holding
	s.nested = callinfo.WithGroup(holding, cmp.Or(callinfo.GroupOf(ctx), s.locks[0].Owner))
	var renewer sync.WaitGroup
	renewer.Go(func() { s.keepAlive(stop) })
	err := s.takeAll(wait)
	stop(nil)
	renewer.Wait()

	failure, _ := errors.AsType[*SetError](err)
	if lost, ok := errors.AsType[*SetError](context.Cause(holding)); ok {
		failure = lost
	}
	if failure == nil {
		failure = s.confirm(ctx)
	}
	if ctx.Err() != nil {
		failure = cmp.Or(failure, s.failure(0, nil))
		failure.Err = context.Cause(ctx)
	}
	if failure != nil {
		s.m.releaseEach(len(s.holds), func(i int) { s.GiveBack(s.holds[i]) })
		failure.Waited = s.waited[failure.Index]
		return nil, failure
	}
	return s.holds, nil
}

// takeAll collects the holds. Its error is a [*SetError].
func (s *setAcquisition) takeAll(wait time.Duration) error {
	first := s.request.TryFirst
	// The daemon must not close its store under a GiveBack, so that is awaited even if the caller has gone.
	ctx := context.WithoutCancel(s.ctx)
	if err := lockset.Acquire(ctx, s, first, s.m.setWidth(lockset.MinWait)); err != nil {
		return err
	}
	s.offset, s.waitUntil = first, driver.Now().Add(wait)
	width := s.m.setWidth(s.request.Each.Wait)
	if s.request.Each.idempotent() {
		width = 1 // the set could not give back a lock before it waits for an earlier one
	}
	return lockset.Acquire(ctx, s, len(s.locks)-first, width)
}

func (s *setAcquisition) failure(i int, err error) *SetError {
	return &SetError{Name: s.locks[i].Name, Index: i, Err: err}
}

// acquisition prepares a call for lock i.
func (s *setAcquisition) acquisition(i int) *acquisition {
	a := newAcquisition(s.m.svc, s.locks[i], &s.request.Each)
	a.Request.TTL, a.HasTTL = s.shortTTL, true
	if !a.KeepOwner {
		a.Request.Owner = driver.NewOwner() // the release of an earlier grant may still be on its way
	}
	return a
}

// Wait implements [lockset.Set].
func (s *setAcquisition) Wait(i int) error {
	i += s.offset
	ctx := s.nested
	if i == 0 {
		ctx = s.ctx
	}
	r := s.request.Each
	r.Wait = max(s.waitUntil.Sub(driver.Now()), 0)
	if r.Holding != nil && r.Wait > 0 {
		r.Holding = slices.Clone(r.Holding)
		for _, h := range s.holds[max(i-wire.MaxHolding, 0):] {
			r.Holding = append(r.Holding, handle.Format(h, 0))
		}
	}
	a := s.acquisition(i)
	done, err := s.m.admit(ctx, s.caller, a, &r)
	if err != nil {
		return s.failure(i, err)
	}
	h, err := s.m.obtain(ctx, s.caller, a, &r)
	done(err == nil)
	s.waited[i] = driver.Now().Sub(a.start)
	if i < s.request.TryFirst && errors.Is(err, driver.ErrHeld) {
		err = errStartOver
	}
	if err != nil {
		return s.failure(i, err)
	}
	return s.Keep(i, h)
}

// Try implements [lockset.Set].
func (s *setAcquisition) Try(i int) (*driver.Hold, bool) {
	i += s.offset
	a := s.acquisition(i)
	if s.nested.Err() != nil || deadlock.IsNotes(a.Request.Name) { // notes have rules of their own, which Wait applies
		return nil, false
	}
	free, ok := s.m.svc.Quota.AdmitTry(s.caller)
	if !ok {
		return nil, false
	}
	defer free()
	ctx := a.Begin(s.nested)
	callCtx, cancel := netcall.WithRequestTimeout(ctx)
	defer cancel()
	h, err := a.attempt(ctx, callCtx, false)
	a.End(err)
	s.waited[i] = driver.Now().Sub(a.start)
	if a.KeepOwner && (err == nil || a.MayHold) {
		s.m.checkLater(s.caller, a.Request, h, s.shortTTL)
	}
	return h, err == nil
}

// Keep implements [lockset.Set].
func (s *setAcquisition) Keep(_ int, h *driver.Hold) error {
	if each := &s.request.Each; each.idempotent() {
		s.m.checkLater(s.caller, h.Request, h, s.locks[0].TTL+each.Wait) // it may now outlast the short TTL
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holds = append(s.holds, h)
	return nil
}

// GiveBack implements [lockset.Set]. With a request ID, it does nothing; see the top of set.go.
func (s *setAcquisition) GiveBack(h *driver.Hold) {
	if s.request.Each.idempotent() {
		return
	}
	ctx, cancel := netcall.WithRequestTimeout(context.WithoutCancel(s.ctx))
	defer cancel()
	if err := s.m.svc.Store.Release(ctx, h, 0); errors.Is(err, driver.ErrUnavailable) {
		s.m.svc.Engine.Releaser().Release(h, 0)
	}
}

// renewals returns a renewal with the given TTL for a copy of each hold that the set has so far.
func (s *setAcquisition) renewals(ttl time.Duration) []*Renewal {
	s.mu.Lock()
	defer s.mu.Unlock()
	renewals := make([]*Renewal, len(s.holds))
	for i, h := range s.holds {
		renewals[i] = &Renewal{Lease: &Lease{hold: new(*h)}}
		renewals[i].Lease.hold.TTL = ttl
	}
	return renewals
}

// keepAlive renews the holds until s.ctx is done, and calls stop if one is lost.
func (s *setAcquisition) keepAlive(stop context.CancelCauseFunc) {
	// A grant may have used a third of its TTL already, and one renewal may fail.
	interval := storepolicy.RenewalInterval(new(s.m.svc.Store.Info()), s.shortTTL) * 3 / 4
	for retry.Sleep(s.ctx, interval) {
		renewals := s.renewals(s.shortTTL)
		s.m.renewAll(s.ctx, s.caller, renewals)
		if i := slices.IndexFunc(renewals, isLost); i >= 0 {
			stop(s.failure(i, errStartOver))
		}
	}
}

func isLost(r *Renewal) bool { return errors.Is(r.Err, driver.ErrLost) }

// confirm gives every hold the TTL of its lease. It retries an unavailable store for as long as the short TTL lasts.
func (s *setAcquisition) confirm(ctx context.Context) *SetError {
	// A store that is opened lazily has only now revealed its default TTL and its grace period.
	a := newAcquisition(s.m.svc, s.locks[0], &s.request.Each)
	a.Request.TTL = cmp.Or(s.request.Each.TTL, s.m.svc.Locks.TTL())
	if err := a.CheckUnrenewed(); err != nil {
		return s.failure(0, err)
	}
	ctx, cancel := netcall.WithTimeout(ctx, s.shortTTL)
	defer cancel()
	renewals := s.renewals(a.Request.TTL)
	for pending := slices.Clone(renewals); ; {
		s.m.renewAll(ctx, s.caller, pending)
		pending = slices.DeleteFunc(pending, func(r *Renewal) bool { return !errors.Is(r.Err, driver.ErrUnavailable) })
		if len(pending) == 0 || !retry.Sleep(ctx, retryDelay) {
			break
		}
		for _, r := range pending {
			r.Err = nil
		}
	}
	for i, r := range renewals {
		switch {
		case isLost(r), r.Err == nil && driver.Now() >= r.Lease.Deadline():
			return s.failure(i, errStartOver)
		case r.Err != nil:
			return s.failure(i, r.Err)
		}
		s.holds[i] = r.Lease.hold
	}
	return nil
}
