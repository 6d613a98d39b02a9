package kubelock

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/expiry"
	"github.com/holdfast-go/holdfast/driver/netcall"
)

// group combines a client's concurrent acquisitions of one lock. They share a watch, refresh their entries together,
// and have at most one other request in flight. Renewals and releases bypass the group.
type group struct {
	store   *store
	members []*acquisition // guarded by store.mu
	watch   *watch

	mutex      chan struct{} // a cancelable mutex, held while using cachedLock.record
	cachedLock cachedLock
}

func (s *store) enterGroup(a *acquisition) *group {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.groups[a.Name]
	if g == nil {
		g = &group{
			store: s, mutex: make(chan struct{}, 1),
			cachedLock: cachedLock{api: s.api, name: a.Name, observer: &expiry.Observer{}},
		}
		g.watch = s.newWatch(a.Name, g.cachedLock.observer)
		s.groups[a.Name] = g
	}
	g.members = append(g.members, a)
	return g
}

func (s *store) leaveGroup(a *acquisition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := a.group
	g.members = slices.DeleteFunc(g.members, func(member *acquisition) bool { return member == a })
	if len(g.members) == 0 {
		g.watch.stop()
		delete(s.groups, a.Name)
	}
}

// refresh extends the entries of the caller and of all waiting members in one write. It requires g.mutex.
func (g *group) refresh(ctx context.Context, caller *acquisition, now *expiry.Reading) error {
	g.store.mu.Lock()
	members := slices.Clone(g.members)
	g.store.mu.Unlock()

	v := &g.cachedLock
	c := newChange(v.record)
	confirmations := map[*acquisition]*confirmation{}
	for _, a := range members {
		e := c.queue.find(a.Owner, 0)
		stillQueued := a.confirmation(e) != nil && v.observer.Remaining(e.expiry, now) > 0
		if stillQueued || a == caller { // the caller's entry may have been written by an earlier call
			c.renew(e, v.observer.Extend(e.expiry, now, a.TTL))
			confirmations[a] = confirmationOf(e, now.Instant)
		}
	}
	if err := v.write(ctx, c); err != nil {
		return err
	}
	for a, confirmed := range confirmations {
		a.confirmed.Store(confirmed)
	}
	return nil
}

// lock waits until no other member is sending requests, for as long as the API server keeps responding. Unless it
// fails, the caller must call unlock.
func (g *group) lock(ctx context.Context) error {
	api := g.cachedLock.api
	for {
		start := driver.Now()
		select {
		case g.mutex <- struct{}{}:
			return nil
		case <-ctx.Done():
			if api.silentSince(start) {
				return netcall.Classify(ctx.Err())
			}
			return fmt.Errorf("%w: too many calls of this client are acquiring the lock", driver.ErrOverloaded)
		case <-time.After(driver.RequestTimeout):
			if api.silentSince(start) {
				return fmt.Errorf("%w: no response from the API server within %v", driver.ErrUnavailable, driver.RequestTimeout)
			}
		}
	}
}

func (g *group) unlock() { <-g.mutex }
