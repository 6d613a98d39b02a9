// Package claim implements the two-step acquire used by both the library and the daemon. A request joins the queue
// with a short TTL, so that a caller that dies while waiting does not block the lock for long. A live caller then
// claims the grant by extending it to the TTL it asked for.
package claim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// InitialTTL returns the TTL for the queue entry and the unclaimed grant of a request for ttl.
func InitialTTL(store driver.Store, ttl, defaultTTL time.Duration) time.Duration {
	limit := min(defaultTTL, driver.DefaultTTL)
	if ttl <= limit {
		return ttl
	}
	return max(limit, store.Info().MinTTL)
}

// Grant makes a grant usable, by renewing it if it lacks the given TTL or is already due for renewal. It returns the
// hold even on failure, for cleanup. If the grant has expired, the error matches [driver.ErrUnavailable].
func Grant(ctx context.Context, store driver.Store, grant *driver.Hold, ttl time.Duration) (*driver.Hold, error) {
	if grant.Token > driver.MaxToken {
		return grant, fmt.Errorf("the store returned fencing token %d, but the maximum is %d", grant.Token, driver.MaxToken)
	}
	now := driver.Now()
	if grant.TTL == ttl && (grant.NoExpiry || now.Sub(grant.ValidFrom) < grant.TTL/3) {
		return grant, nil
	}
	renewed := *grant
	renewed.TTL, renewed.ValidFrom = ttl, now
	ctx, cancel := context.WithTimeout(ctx, min(ttl/3, driver.RequestTimeout))
	defer cancel()
	err := store.Renew(ctx, []*driver.Hold{&renewed})[0]
	if errors.Is(err, driver.ErrLost) {
		err = fmt.Errorf("%w: the lock expired before the grant arrived", driver.ErrUnavailable)
	}
	return &renewed, err
}
