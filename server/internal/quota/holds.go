package quota

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/deadlock"
	"github.com/holdfast-go/holdfast/internal/label"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// holdKey identifies a hold in a ledger. An exclusive lock has at most one holder, so any number of requests for it
// need room for only one hold.
func holdKey(name, owner string, limit int) uint64 {
	if limit == driver.ExclusiveLimit {
		return hash(name)
	}
	return hash(name + "\x00" + owner)
}

// callerOf returns the name of the account to which a hold is charged, or "" if there is none.
func (m *Meter) callerOf(name, holdLabel string) string {
	switch {
	case strings.HasPrefix(name, auth.ReservedPrefix):
		return ""
	case !m.hasTokens:
		return auth.Local.Name
	}
	_, caller := label.Split(holdLabel)
	return caller
}

// minNotes is the least limit on an account's notes for deadlock detection. They have a ledger of their own, so that
// detection works for a caller that is at its limit on locks and never costs it a lock, yet cannot fill the store.
const minNotes = 1000

// ledgerFor returns the ledger for the holds of the named lock.
func (a *account) ledgerFor(name string) *ledger {
	if deadlock.IsNotes(name) {
		return a.notes
	}
	return a.holds
}

// newHoldLedger returns a ledger for either the account's notes or its other holds.
func (m *Meter) newHoldLedger(a *account, notes bool) *ledger {
	scan := func(ctx context.Context, found func(uint64, item)) error {
		m.measure(ctx)
		for info, err := range m.listLocks(ctx, a) {
			if err != nil {
				return err
			}
			if deadlock.IsNotes(info.Name) != notes {
				continue
			}
			for _, c := range info.Holders {
				if m.callerOf(info.Name, c.Label) == a.name {
					found(holdKey(info.Name, c.Owner, c.Limit), newContenderItem(&c))
				}
			}
		}
		return nil
	}
	return &ledger{spawn: m.opts.Spawn, scan: scan, entries: map[uint64]entry{}}
}

// listLocks lists the locks that the account may be using.
func (m *Meter) listLocks(ctx context.Context, a *account) iter.Seq2[driver.LockInfo, error] {
	m.mu.Lock()
	prefix := a.prefix
	m.mu.Unlock()
	return m.opts.Store.List(ctx, prefix, false)
}

func newContenderItem(c *driver.Contender) item {
	i := item{size: 1, expiry: driver.Never, owner: hash(c.Owner)}
	if c.ExpiresIn > 0 {
		i.expiry = driver.Now().Add(c.ExpiresIn)
	}
	return i
}

// Hold reserves room for the hold that r may obtain. Call free when the acquire has ended, whatever its outcome. Hold
// may block for up to half of [driver.RequestTimeout] while the caller's holds are counted.
func (m *Meter) Hold(ctx context.Context, caller *auth.Caller, r *driver.Request) (free func(), err error) {
	a, limits := m.lookUp(caller.Name)
	if limits.Locks == 0 {
		return func() {}, nil
	}
	isNote := deadlock.IsNotes(r.Name)
	limit := func() int64 {
		_, limits = m.lookUp(caller.Name)
		if isNote {
			return max(limits.Locks, minNotes)
		}
		return limits.Locks
	}
	free, ok := a.ledgerFor(r.Name).reserve(ctx, holdKey(r.Name, r.Owner, r.Limit), 1, limit)
	if !ok && isNote {
		return nil, m.refuse(a.name, holds, fmt.Errorf("%s already has %d notes for deadlock detection in the store; "+
			"hold fewer locks while waiting, or raise %s", a.name, a.notes.total(), auth.MaxLocks))
	}
	if !ok {
		return nil, m.refuse(a.name, holds, fmt.Errorf("%s already holds or is acquiring %d locks, and its limit is %d; "+
			"release some, or raise %s", a.name, a.holds.total(), limits.Locks, auth.MaxLocks))
	}
	if err := m.admitLockWrite(a.name, newWork); err != nil {
		free()
		return nil, err
	}
	return free, nil
}

// Store returns a store that records each grant, renewal and release in the account that the hold's label names. It
// refuses nothing; see [Meter.Hold] and [Meter.AdmitRenewal].
func (m *Meter) Store() driver.Store {
	if !m.hasTokens && m.opts.Limits.Locks == 0 {
		return m.opts.Store
	}
	return &meteredStore{m.opts.Store, m}
}

type meteredStore struct {
	driver.Store
	meter *Meter
}

// ledgerOf returns the ledger that has h, or nil.
func (s *meteredStore) ledgerOf(h *driver.Hold) *ledger {
	caller := s.meter.callerOf(h.Name, h.Label)
	if caller == "" {
		return nil
	}
	a, _ := s.meter.lookUp(caller)
	return a.ledgerFor(h.Name)
}

func (s *meteredStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	done := s.meter.chargeAcquire(ctx, r)
	h, err := s.Store.Acquire(ctx, r)
	done(err)
	s.recordQueueEntry(ctx, r, err)
	if err == nil {
		s.confirm(&driver.Hold{Request: *r})
	}
	return h, err
}

func (s *meteredStore) Renew(ctx context.Context, holds []*driver.Hold) []error {
	settle := make([]func(int64), len(holds))
	for i, h := range holds {
		settle[i] = s.meter.advanceLockWrites(&h.Request, 1)
	}
	errs := s.Store.Renew(ctx, holds)
	for i, h := range holds {
		if turnedAway(ctx, errs[i]) {
			settle[i](0)
			continue
		}
		settle[i](1)
		if errs[i] == nil {
			s.confirm(h)
		} else if errors.Is(errs[i], driver.ErrLost) && h.Token == 0 {
			s.remove(h) // with a token, the error says nothing about a later grant to the same owner
		}
	}
	return errs
}

func (s *meteredStore) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	err := s.Store.Release(ctx, h, delay)
	l := s.ledgerOf(h)
	if err != nil || l == nil {
		return err
	}
	s.remove(h)
	s.setQueueEntry(&h.Request, item{})
	if delay > 0 {
		// The store has retired the owner, which is free to acquire a shared lock again.
		l.set(holdKey(h.Name, driver.NewOwner(), h.Limit), item{size: 1, expiry: driver.Now().Add(delay)})
	}
	return nil
}

func (s *meteredStore) confirm(h *driver.Hold) {
	l := s.ledgerOf(h)
	if l == nil {
		return
	}
	confirmed := item{size: 1, expiry: driver.Now().Add(h.TTL), owner: hash(h.Owner)}
	l.update(holdKey(h.Name, h.Owner, h.Limit), func(old item) item {
		if old.owner == confirmed.owner && old.expiry != driver.Never {
			confirmed.expiry = max(confirmed.expiry, old.expiry) // a renewal never shortens a hold
		}
		return confirmed
	})
}

func (s *meteredStore) remove(h *driver.Hold) {
	l := s.ledgerOf(h)
	if l == nil {
		return
	}
	l.update(holdKey(h.Name, h.Owner, h.Limit), func(old item) item {
		if old.owner != hash(h.Owner) {
			return old // h was a waiter, or the lock already has its next holder
		}
		return item{}
	})
}
