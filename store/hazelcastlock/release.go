package hazelcastlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// minUnlockBackoff is the shortest interval between background attempts to unlock an orphan.
const minUnlockBackoff = 100 * time.Millisecond

// maxConcurrentUnlocks bounds the goroutines that unlock orphans.
const maxConcurrentUnlocks = 16

// Release implements [driver.Store]. If it fails, the store keeps trying in the background.
func (s *store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	info := s.Info()
	if err := info.CheckDelay(delay); err != nil {
		return err
	}
	s.mu.Lock()
	c := s.find(h)
	if c != nil {
		c.retire(&h.Request)
	} else if previous, ok := h.State.(*contender); ok && previous.token == h.Token {
		if _, orphaned := s.orphans[previous]; orphaned {
			c = previous // the caller is retrying a failed release
		}
	}
	waiter := c != nil && c.waiting()
	s.mu.Unlock()

	if c == nil {
		return driver.ErrLost
	}
	err := s.unlock(ctx, c)
	switch {
	case errors.Is(err, errNotOwner) && waiter:
		return nil
	case errors.Is(err, errNotOwner), errors.Is(err, errSessionExpired):
		return driver.ErrLost
	default:
		return err
	}
}

// Break implements [driver.Store]. It always returns [holdfast.ErrUnsupported].
func (s *store) Break(context.Context, *driver.BreakRequest) error {
	return fmt.Errorf("%w: Hazelcast cannot release another client's lock", driver.ErrUnsupported)
}

// unlock removes a retired contender's hold or queue entry.
//
// If that fails, or if a lock request could still take effect afterward, the contender becomes an orphan and
// sweepLoop unlocks it again. A paused or partitioned member can execute a request arbitrarily late, so a contender
// that never received a response remains an orphan until the session ends.
func (s *store) unlock(ctx context.Context, c *contender) error {
	s.mu.Lock()
	unresolved := c.unresolved
	s.mu.Unlock()

	var err error
	for stillHeld := true; stillHeld && err == nil; { // a FencedLock is reentrant
		err = s.gate.Release(ctx, func(ctx context.Context) error {
			response, err := s.invoke(ctx, c.session, c.unlockRequest(), driver.RequestTimeout)
			stillHeld = err == nil && response.boolean()
			return err
		})
	}
	unlocked := err == nil || errors.Is(err, errNotOwner)

	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case c.session.expired, unlocked && unresolved == 0:
		delete(s.orphans, c)
	case c.unresolved < unresolved:
		s.scheduleUnlock(c, 0)
	case errors.Is(err, driver.ErrUnavailable):
		s.scheduleUnlock(c, minUnlockBackoff)
	default:
		age := driver.Now().Sub(c.retiredAt)
		s.scheduleUnlock(c, min(minUnlockBackoff+age/8, s.ttl/3))
	}
	return err
}

// scheduleUnlock makes sweepLoop unlock c after the given delay. The caller must hold s.mu.
func (s *store) scheduleUnlock(c *contender, delay time.Duration) {
	s.orphans[c] = driver.Now().Add(delay)
	select {
	case s.orphansChanged <- struct{}{}:
	default:
	}
}

// sweepLoop unlocks orphans as they fall due, until the store is closed.
func (s *store) sweepLoop() {
	for s.ctx.Err() == nil {
		due, wait := s.dueOrphans()
		for batch := range slices.Chunk(due, maxConcurrentUnlocks) {
			if !s.unlockAll(batch) {
				retry.SleepJitter(s.ctx, minUnlockBackoff)
				break
			}
		}
		select {
		case <-time.After(wait):
		case <-s.orphansChanged:
		case <-s.ctx.Done():
		}
	}
}

// unlockAll unlocks orphans concurrently, and reports whether the cluster responded for all of them.
func (s *store) unlockAll(orphans []*contender) bool {
	errs := make([]error, len(orphans))
	var wg sync.WaitGroup
	for i, c := range orphans {
		wg.Go(func() { errs[i] = s.unlock(s.ctx, c) })
	}
	wg.Wait()
	return !errors.Is(errors.Join(errs...), driver.ErrUnavailable)
}

// dueOrphans returns the orphans to unlock now, most overdue first, and how long to wait before checking again.
func (s *store) dueOrphans() (due []*contender, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := driver.Now()
	wait = s.ttl
	for c, at := range s.orphans {
		if at <= now {
			due = append(due, c)
		}
		wait = min(wait, at.Sub(now))
	}
	slices.SortFunc(due, func(a, b *contender) int { return cmp.Compare(s.orphans[a], s.orphans[b]) })
	return due, wait
}
