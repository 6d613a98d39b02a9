package server

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"sync"

	"github.com/holdfast-go/holdfast"
)

// acquire takes a lock for who, which this process renews until the caller releases it.
func (s *Server) acquire(
	ctx context.Context, who *Identity, name string, options ...holdfast.AcquireOption,
) (*holdfast.Lease, error) {
	leave, err := s.enter(who, name)
	if err != nil {
		return nil, err
	}
	lease, err := s.locks.Acquire(ctx, name, options...)
	if err != nil {
		leave()
		return nil, err
	}
	context.AfterFunc(lease.Context(), leave)
	return lease, nil
}

// list gives the names that begin with prefix and that who may see. Owners are secrets: whoever knows one can
// release the lock. So they are given to those only who may free it.
func (s *Server) list(ctx context.Context, who *Identity, prefix string) iter.Seq2[holdfast.LockInfo, error] {
	return func(yield func(holdfast.LockInfo, error) bool) {
		for r, err := range s.locks.List(ctx, prefix) {
			if (err != nil || s.allow(who, see, r.Name) == nil) && !yield(s.hide(who, r), err) {
				return
			}
		}
	}
}

// look gives the record of one name. If it is free, there are no holders.
func (s *Server) look(ctx context.Context, who *Identity, name string) (holdfast.LockInfo, error) {
	if err := s.allow(who, see, name); err != nil {
		return holdfast.LockInfo{}, err
	}
	r, err := s.locks.Inspect(ctx, name)
	return s.hide(who, r), err
}

func (s *Server) hide(who *Identity, r holdfast.LockInfo) holdfast.LockInfo {
	if s.allow(who, free, r.Name) == nil {
		return r
	}
	for _, parties := range [][]holdfast.Contender{r.Holders, r.Waiters} {
		for i := range parties {
			parties[i].Owner = ""
		}
	}
	return r
}

// free breaks the lock of an owner, as [holdfast.Client.Break] does, and logs who did it and why.
func (s *Server) free(ctx context.Context, who *Identity, name, owner, reason string) error {
	if err := s.allow(who, free, name); err != nil {
		return err
	}
	err := s.locks.Break(ctx, name, owner)
	s.log.Warn("lock freed by a person", "name", name, "owner", owner, "by", who.Name, "reason", reason, "error", err)
	if err == nil {
		s.watch.freed(who, name, owner, reason)
		s.event(holdfast.Event{Type: EventBroken, Name: name, Label: who.Name})
	}
	return err
}

// event tells of something that happened to a lock.
func (s *Server) event(e holdfast.Event) {
	if e.Type != holdfast.EventWaiting { // what comes of it counts
		s.events.add(e)
	}
	if s.o.OnEvent != nil {
		s.o.OnEvent(e)
	}
}

// usage counts what each identity waits for and holds.
type usage struct {
	mu sync.Mutex
	by map[string]int
}

// enter admits who to a name, if it has not too many already. It counts until leave is called, once.
func (s *Server) enter(who *Identity, name string) (leave func(), err error) {
	if err := s.allow(who, use, name); err != nil {
		return nil, err
	}
	s.usage.mu.Lock()
	defer s.usage.mu.Unlock()
	if s.usage.by == nil {
		s.usage.by = map[string]int{}
	}
	if most := cmp.Or(s.o.MaxLocks, 10_000); s.usage.by[who.Name] >= most {
		return nil, fmt.Errorf("%w: %s has %d locks and waits", errTooMany, who.Name, most)
	}
	s.usage.by[who.Name]++
	return func() {
		s.usage.mu.Lock()
		defer s.usage.mu.Unlock()
		if s.usage.by[who.Name]--; s.usage.by[who.Name] == 0 {
			delete(s.usage.by, who.Name)
		}
	}, nil
}
