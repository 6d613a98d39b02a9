package embedded

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
)

const (
	// pauseKey exists while grants are paused after a recovery. It is attached to a lease, so the pause applies to
	// every member, outlasts restarts, and does not depend on a wall clock.
	pauseKey = ownPrefix + "pause"

	pauseReason        = "the store was recovered from a copy, and locks granted before may still be in use"
	pauseCheckInterval = 250 * time.Millisecond
)

// A grantGate is closed from the start of a member until it may grant locks. It never closes again, because only a new
// store can have a pause.
type grantGate struct {
	isOpen  atomic.Bool
	opening chan struct{}         // a cancelable mutex, held by the caller that is trying to open the gate
	pause   atomic.Pointer[pause] // nil unless the latest attempt found a pause
}

type pause struct{ checkedAt, endsAt driver.Instant }

// paused returns the pause that was last seen, or nil if it should have ended.
func (g *grantGate) paused() *driver.PausedError {
	p := g.pause.Load()
	now := driver.Now()
	if p == nil || now >= p.endsAt {
		return nil
	}
	return &driver.PausedError{Reason: pauseReason, Remaining: p.endsAt.Sub(now)}
}

// allowGrants returns nil once any pause has ended and this member has begun an epoch.
func (s *Store) allowGrants(ctx context.Context) error {
	g := &s.grants
	if g.isOpen.Load() {
		return nil
	}
	if !s.isReady() {
		return s.errNotReady()
	}
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	select {
	case g.opening <- struct{}{}:
		defer func() { <-g.opening }()
	case <-ctx.Done():
		return classify(ctx.Err())
	}
	if g.isOpen.Load() {
		return nil
	}

	if p := g.pause.Load(); p == nil || driver.Now().Sub(p.checkedAt) >= pauseCheckInterval {
		current, err := readPause(ctx, s.client)
		if err != nil {
			return classify(err)
		}
		g.pause.Store(current)
	}
	if p := g.pause.Load(); p != nil {
		return &driver.PausedError{Reason: pauseReason, Remaining: max(p.endsAt.Sub(driver.Now()), 0)}
	}
	restorer, _ := s.identity.Load().restorer()
	if err := beginEpoch(ctx, s.client, restorer.Recovery.TokenLead); err != nil {
		return classify(err)
	}
	g.isOpen.Store(true)
	return nil
}

// readPause returns the current pause, or nil if there is none.
func readPause(ctx context.Context, client *clientv3.Client) (*pause, error) {
	key, err := client.Get(ctx, pauseKey)
	if err != nil || len(key.Kvs) == 0 {
		return nil, err
	}
	lease, err := client.TimeToLive(ctx, clientv3.LeaseID(key.Kvs[0].Lease))
	if err != nil {
		return nil, err
	}
	now := driver.Now()
	seconds := max(lease.TTL, 0) + 1 // etcd rounds down
	return &pause{checkedAt: now, endsAt: now.Add(time.Duration(seconds) * time.Second)}, nil
}

// classify converts the error from one of this package's own requests to etcd, none of which can be invalid.
func classify(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, rpctypes.ErrNoSpace), errors.Is(err, rpctypes.ErrTooManyRequests):
		return fmt.Errorf("%w: %w", driver.ErrRefused, err)
	}
	// Keep only the text, because an internal timeout must not be mistaken for the caller's deadline.
	return fmt.Errorf("%w: embedded etcd: %s", driver.ErrUnavailable, err.Error())
}
