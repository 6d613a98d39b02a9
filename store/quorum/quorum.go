// Package quorum combines independent lock stores into one that tolerates the failure of a minority. A lock is held
// while a majority of the members grant it. With Redis servers as members, this is the Redlock algorithm:
// https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/.
//
// The members do not coordinate, so a quorum is weaker than a consensus store such as etcd. Two clients can hold the
// same lock if a member restarts without its data or its clock jumps forward. Fencing tokens, semaphores and detached
// holds are not supported.
package quorum

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Store is a [driver.Store] backed by a majority of its members.
type Store struct {
	members []*member
	info    driver.Info

	ctx    context.Context // for waits on members
	cancel context.CancelFunc
}

// Open calls the given functions concurrently and combines the stores as [New] does. A minority may be unavailable
// or slow; those members are opened later, when they respond.
func Open(ctx context.Context, open ...func(context.Context) (driver.Store, error)) (*Store, error) {
	stores, errs := make([]driver.Store, len(open)), make([]error, len(open))
	gather(ctx, len(open), func(ctx context.Context, i int) error {
		store, err := driver.OpenLazy(ctx, open[i])
		if err != nil {
			errs[i] = memberError(i, err)
			return err
		}
		if stores[i] = store; store.Info().Unopened {
			return driver.ErrUnavailable
		}
		return nil
	})
	err := errors.Join(errs...)
	if err == nil {
		return New(ctx, stores...)
	}
	for _, store := range stores {
		if store != nil {
			_ = store.Close()
		}
	}
	return nil, err
}

// New returns a quorum of three or more stores, after acquiring a test lock on each. All clients should list the
// members in the same order. The stores are closed when the quorum is closed or New fails.
//
// New returns [driver.ErrInvalid] if there are too few stores or two of them share their locks, and
// [driver.ErrUnavailable] if no majority responds.
func New(ctx context.Context, stores ...driver.Store) (*Store, error) {
	s := &Store{info: driver.Info{
		Name: "quorum", Class: driver.ClassD, MaxTTL: driver.MaxTTL, MaxRenewBatch: 1000,
		Shared: true, List: true, Break: true,
	}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	for i, store := range stores {
		s.members = append(s.members, newMember(store, i))
		info := store.Info()
		if info.Unopened {
			continue
		}
		shortest, longest := info.TTLRange()
		s.info.MinTTL, s.info.MaxTTL = max(s.info.MinTTL, shortest), min(s.info.MaxTTL, longest)
		s.info.MaxRenewBatch = min(s.info.MaxRenewBatch, info.MaxRenewBatch)
		s.info.Shared = s.info.Shared && info.Shared
		s.info.List = s.info.List && info.List
		s.info.Break = s.info.Break && info.Break
		for _, warning := range info.Warnings {
			s.info.Warnings = append(s.info.Warnings, fmt.Sprintf("Member %d: %s", i+1, warning))
		}
	}
	if err := s.check(ctx); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// check acquires one random name on every member, each time with a different owner. A member that reports the lock
// as held must be a duplicate of another.
func (s *Store) check(ctx context.Context) error {
	if len(s.members) < 3 {
		return fmt.Errorf("%w quorum: need at least 3 members, not %d", driver.ErrInvalid, len(s.members))
	}
	if s.info.MinTTL > s.info.MaxTTL {
		return fmt.Errorf("%w quorum: one member needs a TTL of at least %v, but another allows at most %v",
			driver.ErrInvalid, s.info.MinTTL, s.info.MaxTTL)
	}
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	name, ttl := "quorum/"+rand.Text(), min(max(s.info.MinTTL, 10*time.Second), s.info.MaxTTL)
	holds := make([]*driver.Hold, len(s.members))
	errs := gather(ctx, len(s.members), func(ctx context.Context, i int) (err error) {
		r := driver.Request{Name: name, Owner: driver.NewOwner(), Label: "quorum", TTL: ttl, Limit: driver.ExclusiveLimit}
		if holds[i], err = s.members[i].Acquire(ctx, &r); holds[i] == nil {
			holds[i] = &driver.Hold{Request: r}
		}
		return err
	})
	for i, h := range holds {
		s.members[i].releaser.Release(h, 0)
	}
	for i, err := range errs {
		if errors.Is(err, driver.ErrHeld) {
			return fmt.Errorf("%w quorum: member %d is the same server as another member", driver.ErrInvalid, i+1)
		}
		if err != nil && !errors.Is(err, driver.ErrUnavailable) {
			return memberError(i, err)
		}
	}
	if v := votes(errs); v.count(nil) < v.majority() {
		return v.noMajority()
	}
	return nil
}

var errNoDetach = fmt.Errorf("%w: a quorum has no detached holds or delayed release", driver.ErrUnsupported)

// Renew implements [driver.Store]. It also starts to reacquire each hold on the members that lack it, so that holds
// survive a rolling restart.
func (s *Store) Renew(ctx context.Context, grants []*driver.Hold) []error {
	sent := driver.Now()
	all := s.broadcast(ctx, len(grants), votes.renewed, func(ctx context.Context, m *member) []error {
		return renewParts(ctx, m, grants)
	})
	errs := make([]error, len(grants))
	for i, v := range all {
		h := holdOf(grants[i])
		if h == nil {
			errs[i] = errNoDetach
			continue
		}
		if errs[i] = v.renewed(); errs[i] == nil {
			h.extend(sent, grants[i].TTL)
		}
		// Repair even without a majority: one member may have recovered just as another failed.
		if !errors.Is(errs[i], driver.ErrLost) && v.count(nil) > 0 {
			for _, m := range s.members {
				h.repair(m)
			}
		}
	}
	return errs
}

// renewParts renews one member's parts of the given holds in a single call.
func renewParts(ctx context.Context, m *member, grants []*driver.Hold) []error {
	errs := make([]error, len(grants))
	var indexes []int
	var originals, batch []*driver.Hold
	for i, g := range grants {
		errs[i] = errNoPart
		if h := holdOf(g); h != nil {
			if original := h.grantFrom(m); original != nil {
				renewed := *original
				renewed.TTL = g.TTL
				indexes, originals, batch = append(indexes, i), append(originals, original), append(batch, &renewed)
			}
		}
	}
	if batch == nil {
		return errs
	}
	for n, err := range m.Renew(ctx, batch) {
		i := indexes[n]
		if errs[i] = err; errors.Is(err, driver.ErrLost) {
			holdOf(grants[i]).lose(m, originals[n])
		}
	}
	return errs
}

// Release implements [driver.Store]. It retries in the background on members that do not respond.
func (s *Store) Release(ctx context.Context, grant *driver.Hold, delay time.Duration) error {
	if delay > 0 {
		return errNoDetach
	}
	if h, ok := grant.State.(*hold); ok {
		return s.release(ctx, h)
	}
	return s.vote(ctx, votes.released, func(ctx context.Context, m *member) error {
		return m.Release(ctx, &driver.Hold{Request: grant.Request}, 0)
	}).released()
}

// Break implements [driver.Store].
func (s *Store) Break(ctx context.Context, r *driver.BreakRequest) error {
	return s.vote(ctx, votes.released, func(ctx context.Context, m *member) error { return m.Break(ctx, r) }).released()
}

func (s *Store) release(ctx context.Context, h *hold) error {
	grants, first := h.end(s.members)
	return s.vote(ctx, votes.released, func(ctx context.Context, m *member) error {
		grant := grants[m.index]
		if grant == nil {
			return errNoPart
		}
		err := m.Release(ctx, grant, 0)
		if first && errors.Is(err, driver.ErrUnavailable) {
			m.releaser.Release(grant, 0)
		}
		return err
	}).released()
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info {
	info := s.info
	for _, m := range s.members { // including those that were opened after New
		info.ConnectionBound = info.ConnectionBound || m.Info().ConnectionBound
	}
	return info
}

// Close implements [driver.Store]. It gives pending releases up to a second, and then closes the members.
func (s *Store) Close() error {
	s.cancel()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return errors.Join(gather(ctx, len(s.members), func(ctx context.Context, i int) error {
		return s.members[i].shutDown(ctx)
	})...)
}
