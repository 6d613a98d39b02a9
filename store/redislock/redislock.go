// Package redislock stores locks in Redis 6.2 or later or in Valkey. It supports a single server, Sentinel, Cluster,
// and Redlock over independent servers.
//
// Use [Open] to connect by URL, or [New] to share an existing rueidis client. Package goredislock adapts a go-redis
// client.
//
// Redis replicates asynchronously, so a failover can lose a lock and let a second holder acquire it. Use fencing
// tokens if that would corrupt data.
package redislock

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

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

// Store is a [driver.Store] backed by Redis or Valkey.
type Store struct {
	client       Client
	cluster      bool
	info         driver.Info
	subscription *subscription

	// connected reports that the client is not dialing, and therefore honors contexts. It is nil for a Cluster and for
	// the application's own client, where that is unknown.
	connected *atomic.Bool
}

// New returns a store that uses an existing rueidis client. It does not contact the server, and closing the store
// leaves the client open.
//
// Create the client with AlwaysPipelining set and a PipelineMultiplex of -1, so that the server receives commands in
// order. For Sentinel, also set the Timeout and KeepAlive of Sentinel.Dialer; otherwise rueidis does not notice an
// unreachable sentinel. If a standalone server has become a replica, the store makes the client reconnect.
func New(c rueidis.Client) *Store {
	return NewFromAdapter(rueidisClient{Client: c}, c.Mode() == rueidis.ClientModeCluster)
}

// NewFromAdapter returns a store that uses any Redis client library through the [Client] interface. Set cluster if
// the client connects to a Redis Cluster. Closing the store calls c.Close.
func NewFromAdapter(c Client, cluster bool) *Store {
	s := &Store{
		client: c, cluster: cluster, subscription: newSubscription(c),
		info: driver.Info{
			Name: "redis", Class: driver.ClassC, MaxRenewBatch: 500,
			Shared: true, Semaphores: true, Fair: true, Fencing: true, Detach: true, List: true, Break: true,
		},
	}
	if cluster {
		s.info.Class = driver.ClassD
	}
	return s
}

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if err := s.info.Check(r); err != nil {
		return nil, err
	}
	if !r.Wait {
		h, _, err := s.tryAcquire(ctx, r)
		return h, err
	}
	id := r.ID()
	notified := s.subscription.register(id)
	defer s.subscription.unregister(id, notified)
	h, retryIn, err := s.tryAcquire(ctx, r)
	for errors.Is(err, driver.ErrHeld) {
		if err := s.subscription.start(); err != nil {
			return nil, err
		}
		held, polled := err, false
		select {
		case token := <-notified:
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
	h := &driver.Hold{Request: *r, ValidFrom: driver.Now()}
	switch reply := s.run(ctx, acquireScript, s.acquireCommand(r))[0].(type) {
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
		h.Token, retryIn = uint64(parseInt(fields[1])), min(parseMillis(fields[2]), r.TTL/3)
		if s.cluster {
			retryIn = min(retryIn, clusterPollInterval)
		}
		return h, retryIn, held
	case error:
		return nil, 0, reply
	default:
		return nil, 0, fmt.Errorf("unexpected reply %v", reply)
	}
}

func (s *Store) acquireCommand(r *driver.Request) []string {
	limit, channel := max(r.Limit, 1), noChannel
	if r.Limit < 0 {
		limit = sharedLimit
	}
	if r.Wait {
		channel = s.subscription.channel
	}
	return acquireScript.command(r.Name,
		r.Owner, strconv.Itoa(limit), formatMillis(r.TTL), channel, strconv.FormatBool(r.Detached), r.Label)
}

// Renew implements [driver.Store].
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	commands := make([][]string, len(holds))
	for i, h := range holds {
		commands[i] = renewScript.command(h.Name, h.Owner, strconv.FormatUint(h.Token, 10), formatMillis(h.TTL))
	}
	errs := make([]error, len(holds))
	if s.cluster {
		// In a single pipeline, one unreachable shard would make the renewals on all the others time out.
		var wg sync.WaitGroup
		for i, command := range commands {
			wg.Go(func() { errs[i] = holdError(s.run(ctx, renewScript, command)[0]) })
		}
		wg.Wait()
		return errs
	}
	for i, reply := range s.run(ctx, renewScript, commands...) {
		errs[i] = holdError(reply)
	}
	return errs
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	command := releaseScript.command(h.Name, h.Owner, strconv.FormatUint(h.Token, 10))
	if delay > 0 {
		command = append(command, formatMillis(delay), driver.NewRetiredOwner())
	}
	return holdError(s.run(ctx, releaseScript, command)[0])
}

// Break implements [driver.Store].
func (s *Store) Break(ctx context.Context, r *driver.BreakRequest) error {
	return s.Release(ctx, r.Hold(), 0)
}

// holdError converts the reply of the renew or release script.
func holdError(reply any) error {
	if err, ok := reply.(error); ok {
		return err
	}
	switch reply {
	case int64(1):
		return nil
	case int64(0):
		return driver.ErrLost
	}
	return fmt.Errorf("unexpected reply %v", reply)
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info { return s.info }

// Close implements [driver.Store]. It waits at most a second for an unresponsive server.
func (s *Store) Close() error {
	closed := make(chan struct{})
	go func() {
		s.subscription.close()
		s.client.Close()
		close(closed)
	}()
	select {
	case <-closed:
	case <-time.After(time.Second):
	}
	return nil
}
