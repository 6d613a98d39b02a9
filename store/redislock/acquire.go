package redislock

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

const (
	// sharedLimit represents a shared lock in the scripts, where limits are compared as numbers.
	sharedLimit = 1_000_000_000

	// noChannel is the notification channel of a request that does not wait.
	noChannel = "-"

	// clusterPollInterval bounds the delay when the subscription is on a Cluster node that is cut off from its peers.
	clusterPollInterval = time.Second
)

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if err := s.info.Check(r); err != nil {
		return nil, err
	}
	if !r.Wait {
		h, _, err := s.tryAcquire(ctx, r)
		return h, err
	}

	// Register first, because the notification may arrive before the reply.
	id := r.ID()
	notified := s.subscription.register(id)
	defer s.subscription.unregister(id, notified)
	h, retryIn, err := s.tryAcquire(ctx, r)
	for errors.Is(err, driver.ErrHeld) {
		held := err
		if err := s.subscription.start(); err != nil {
			return nil, err
		}
		polled := false
		select {
		case token := <-notified:
			// The hold keeps the ValidFrom of the latest request, because a notification does not extend it.
			if token == h.Token {
				return h, nil
			}
		case <-time.After(retryIn):
			polled = true
		case <-ctx.Done():
			return nil, held
		}
		h, retryIn, err = s.tryAcquire(ctx, r)
		if err != nil && ctx.Err() != nil {
			return nil, held
		}
		if err == nil && polled && s.cluster {
			s.subscription.reconnect() // the notification may have been lost, so try another node
		}
	}
	return h, err
}

// tryAcquire runs the acquire script once. For a waiter, it returns ErrHeld together with the hold that a
// notification would grant and the time after which to call it again.
func (s *Store) tryAcquire(ctx context.Context, r *driver.Request) (_ *driver.Hold, retryIn time.Duration, _ error) {
	h := &driver.Hold{Request: *r}
	var reply any
	err := s.gateFor(r.Name).Do(ctx, func(ctx context.Context) error {
		h.ValidFrom = driver.Now()
		reply = s.run(ctx, acquireScript, s.acquireCommand(r))[0]
		return firstError(reply)
	})
	if err != nil {
		return nil, 0, err
	}

	switch reply := reply.(type) {
	case int64:
		if reply == 0 {
			return nil, 0, driver.ErrLimitChanged
		}
		h.Token = uint64(reply)
		return h, 0, nil
	case []any:
		fields := toStrings(reply)
		held := driver.HeldError(fields[0])
		if !r.Wait {
			return nil, 0, held
		}
		h.Token = uint64(parseInt(fields[1]))
		retryIn = min(parseMillis(fields[2]), r.TTL/3)
		if s.cluster {
			retryIn = min(retryIn, clusterPollInterval)
		}
		return h, retryIn, held
	}
	return nil, 0, fmt.Errorf("unexpected reply %v", reply)
}

func (s *Store) acquireCommand(r *driver.Request) []string {
	limit := r.Limit
	if r.Shared() {
		limit = sharedLimit
	}
	channel := noChannel
	if r.Wait {
		channel = s.subscription.channel
	}
	return acquireScript.command(r.Name,
		r.Owner, strconv.Itoa(limit), formatMillis(r.TTL), channel, strconv.FormatBool(r.Detached), r.Label)
}
