// Package daemonlock provides locks through the HTTP API of holdfastd, so that applications need neither a client
// library nor credentials for the store behind it. Given several daemons, it fails over between them without losing
// locks or queue positions.
//
// Guarantees and capabilities are those of the daemon's store; see [holdfast.Client.Info].
package daemonlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/handle"
	"github.com/holdfast-go/holdfast/internal/token"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// Store is a [driver.Store] backed by one or more daemons.
type Store struct {
	client *client
	info   driver.Info
}

const (
	// maxPollWait limits each request of a wait, so that proxies do not time out and a hung daemon is noticed before
	// the queue entry expires.
	maxPollWait = 10 * time.Second

	// lookupDelay is how long a waiting Acquire goes without a response before it looks up the holder.
	lookupDelay = 5 * time.Millisecond

	// bulkTimeout is the time allowed for requests that scan the store.
	bulkTimeout = 30 * time.Second
)

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if err := s.info.Check(r); err != nil {
		return nil, err
	}
	// An interrupted wait must report whether the lock was held. Starting with a non-blocking attempt answers that,
	// but on a retry it would forfeit the owner's queue position. If the store has a queue that can be listed, look
	// up the holder concurrently instead.
	var held error
	stopLookup := func() error { return nil }
	if r.Wait && s.info.Fair && s.info.List {
		stopLookup = s.startLookup(ctx, r.Name)
	} else {
		h, err := s.acquire(ctx, r, 0)
		if !r.Wait || !errors.Is(err, driver.ErrHeld) {
			return h, err
		}
		held = err
	}
	// The first request is short, so that a daemon that is already unresponsive is reported promptly.
	for wait := driver.RequestTimeout; ; wait = maxPollWait {
		h, err := s.acquire(ctx, r, min(r.TTL/3, wait))
		if errors.Is(err, driver.ErrHeld) {
			held = err
			continue
		}
		held = cmp.Or(held, stopLookup())
		if err != nil && ctx.Err() != nil {
			err = cmp.Or(held, err)
		}
		return h, err
	}
}

// startLookup looks up a lock in the background. The stop function returns ErrHeld if the lookup has found a holder.
func (s *Store) startLookup(ctx context.Context, name string) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan error, 1)
	timer := time.AfterFunc(lookupDelay, func() {
		defer close(result)
		if lock, err := s.inspect(ctx, name); err == nil && len(lock.Holders) > 0 {
			result <- driver.HeldError(lock.Holders[0].Label)
		}
	})
	return func() error {
		cancel()
		if timer.Stop() {
			return nil
		}
		return <-result
	}
}

// acquire sends one request, which waits in the daemon for up to the given time.
func (s *Store) acquire(ctx context.Context, r *driver.Request, wait time.Duration) (*driver.Hold, error) {
	var lease wire.Lease
	c := &call{path: "/v1/acquire", response: &lease, extraTime: wait, request: wire.AcquireRequest{
		Name: r.Name, Limit: r.Limit, Owner: r.Owner,
		AcquireOptions: wire.AcquireOptions{Label: r.Label, TTL: wire.ToMillis(r.TTL), Wait: wire.ToMillis(wait)},
	}}
	err := s.client.do(ctx, c)
	if err == nil && lease.ID == "" {
		err = errors.New("the response contains no lease; check that the URL points to holdfastd")
	}
	if err != nil {
		return nil, err
	}
	h := &driver.Hold{Request: *r, Class: lease.Class, State: handle.OriginOf(lease.ID)}
	h.Token, _ = token.Unpack(lease.Token)
	// Choose ValidFrom so that the hold's deadline is the one the daemon confirmed.
	now := driver.Now()
	deadline := min(c.sent.Add(lease.Waited.Duration()), now).Add(lease.TTL.Duration())
	h.ValidFrom = now.Add(deadline.Sub(h.Deadline(now)))
	return h, nil
}

// leaseID builds the ID from the hold, whose TTL may have changed since the daemon granted it.
func leaseID(h *driver.Hold) string {
	origin, _ := h.State.(handle.Origin)
	return handle.Format(h, 0) + origin.String()
}

// Renew implements [driver.Store].
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	var errs []error
	var ids []string
	size := 0
	for i, h := range holds {
		id := leaseID(h)
		ids, size = append(ids, id), size+len(id)+len(`"",`)
		if i == len(holds)-1 || size > wire.MaxRenewBody-wire.MaxBody {
			errs = append(errs, s.renew(ctx, ids)...)
			ids, size = nil, 0
		}
	}
	return errs
}

// renew renews leases in one request, and tries other daemons as long as any result is inconclusive.
func (s *Store) renew(ctx context.Context, ids []string) []error {
	errs, settled := make([]error, len(ids)), make([]bool, len(ids))
	var response wire.RenewManyResponse
	collect := func() (unavailable error) {
		if len(response.Locks) != len(ids) {
			return fmt.Errorf("the daemon returned %d results for %d leases", len(response.Locks), len(ids))
		}
		for i, result := range response.Locks {
			switch problem := wire.NewProblem(result.Status, result.Detail); {
			case settled[i]:
			case result.Status == http.StatusOK:
				settled[i] = true
			case errors.Is(problem, driver.ErrUnavailable):
				unavailable = problem
			default:
				errs[i], settled[i] = problem, true
			}
		}
		return unavailable
	}
	err := s.client.do(ctx, &call{
		path: "/v1/renew-many", request: wire.RenewManyRequest{IDs: ids}, response: &response, check: collect,
	})
	for i := range errs {
		if !settled[i] {
			errs[i] = err
		}
	}
	return errs
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	request := wire.ReleaseRequest{ID: leaseID(h), Delay: wire.ToMillis(delay)}
	return s.remove(ctx, &call{path: "/v1/release", request: request})
}

// Break implements [driver.Store]. It requires the admin role. The daemon records the reason, of at most 1,000
// characters, in its audit log.
func (s *Store) Break(ctx context.Context, r *driver.BreakRequest) error {
	request := wire.BreakRequest{Name: r.Name, Owner: r.Owner, Reason: cmp.Or(r.Reason, "no reason given")}
	return s.remove(ctx, &call{path: "/v1/break", request: request})
}

// remove makes a call that ends a hold or a wait.
func (s *Store) remove(ctx context.Context, c *call) error {
	err := s.client.do(ctx, c)
	if c.maybeTwice && errors.Is(err, driver.ErrLost) {
		return nil // presumably removed by the attempt whose response was lost
	}
	return err
}

// List implements [driver.Store]. A daemon with access tokens replaces each owner with a hash, which can be used for
// a forced release. Callers with the viewer role see no owners.
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		if exact {
			if lock, err := s.inspect(ctx, prefix); err != nil || len(lock.Holders)+len(lock.Waiters) > 0 {
				yield(lock.LockInfo(), err)
			}
			return
		}
		var list wire.LockList
		err := s.client.do(ctx, &call{path: "/v1/locks" + listQuery(prefix), response: &list, extraTime: bulkTimeout})
		if err == nil && list.More {
			err = errTooManyMatches
		}
		if err != nil {
			yield(driver.LockInfo{}, err)
			return
		}
		for _, lock := range list.Locks {
			if !yield(lock.LockInfo(), nil) {
				return
			}
		}
	}
}

var errTooManyMatches = errors.New("too many names match for the daemon to list; use a longer prefix")

func listQuery(prefix string) string {
	return fmt.Sprintf("?limit=%d&prefix=%s", wire.MaxListLimit, url.QueryEscape(prefix))
}

func (s *Store) inspect(ctx context.Context, name string) (*wire.Lock, error) {
	lock := &wire.Lock{}
	return lock, s.client.do(ctx, &call{path: "/v1/lock?name=" + url.QueryEscape(name), response: lock})
}

// Info implements [driver.Store]. It returns what the daemon reported when the store was opened.
func (s *Store) Info() driver.Info { return s.info }

// Close implements [driver.Store].
func (s *Store) Close() error {
	s.client.transport.CloseIdleConnections()
	return nil
}
