package leases

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/lockset"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// Without a request ID, a set has random owners that only its request knows. The request can therefore give locks back,
// start over, and release everything if it fails.
//
// With a request ID, a copy of the request may be running on any daemon, and may have told the caller that it holds the
// same grants. Only the caller knows, so the daemon releases nothing, and takes the locks in order. A caller that wants
// them tried together sets TryFirst, and gives them back itself after a miss.

// A SetRequest describes the acquisition of several locks.
type SetRequest struct {
	Names []string // in any order, and perhaps with duplicates

	// Each has the options of every lock, and no name. Its Wait is for the whole set. If its Holding is not nil, the
	// set's earlier locks count as held too.
	Each Request

	// TryFirst is how many of the sorted locks to try together, before the wait begins. It requires a request ID.
	TryFirst int
}

// A SetError says at which lock the acquisition of a set has failed.
type SetError struct {
	Name   string
	Index  int           // among the sorted names
	Waited time.Duration // for this lock
	Err    error
}

func (e *SetError) Error() string { return lockError(e.Name, e.Err).Error() }

func (e *SetError) Unwrap() error { return e.Err }

// lockError adds the name of a lock to a non-nil error. The name may be invalid, and of any length.
func lockError(name string, err error) error {
	return fmt.Errorf("lock %.*q: %w", driver.MaxNameLen, name, err)
}

// errStartOver ends a set that must not wait for one of its locks, because it may hold later ones.
var errStartOver error = startOverError{}

type startOverError struct{}

func (startOverError) Error() string {
	return "the set has missed or lost this lock; release its request_id, and start over with a new one"
}

func (startOverError) Unwrap() error { return driver.ErrLost }

var errLostBeforeUse = fmt.Errorf("%w: it was lost before the set was complete", driver.ErrRefused)

// AcquireMany obtains a lease on every lock of r, and returns the leases sorted by name. It blocks as Acquire does. The
// failure of a valid request is a [*SetError].
//
// Without a request ID, a failure leaves no lock held. With a request ID, the locks that the set has so far stay taken
// for a few seconds, for the caller's next request. An error matching [driver.ErrLost] then means that the caller must
// call AbandonSet, and use another request ID.
func (m *Manager) AcquireMany(ctx context.Context, caller *auth.Caller, r *SetRequest) ([]*Lease, error) {
	requests, err := m.setRequests(caller, r)
	if err != nil {
		return nil, err
	}
	if err := m.checkSet(caller, r, requests); err != nil {
		return nil, err
	}
	ctx, cancel := m.svc.WaitContext(ctx, caller)
	defer cancel()
	start := driver.Now()
	for {
		s := newSetAcquisition(m, caller, r, requests)
		holds, failure := s.run(ctx, max(r.Each.Wait-driver.Now().Sub(start), 0))
		if failure == nil {
			return m.announceSet(ctx, caller, holds, s.waited), nil
		}
		if errors.Is(failure.Err, errStartOver) {
			if r.Each.idempotent() {
				return nil, failure
			}
			if driver.Now().Sub(start) < r.Each.Wait {
				continue
			}
			failure.Err = errLostBeforeUse
		}
		if !errors.Is(failure.Err, wire.ErrQuota) { // as for a single lock, the meter has reported that
			m.emitWaiting(ctx, requests[failure.Index])
			m.emitFailure(ctx, caller, requests[failure.Index], failure.Waited, failure.Err)
		}
		return nil, failure
	}
}

// setRequests authorizes and validates every lock of r, and returns their requests sorted by name.
func (m *Manager) setRequests(caller *auth.Caller, r *SetRequest) ([]*driver.Request, error) {
	names := slices.Compact(slices.Sorted(slices.Values(r.Names)))
	if len(names) == 0 {
		return nil, fmt.Errorf("%w names: pass at least one", driver.ErrInvalid)
	}
	if n := len(names); n > wire.MaxSetSize {
		return nil, fmt.Errorf("%w set of %d locks: the limit is %d; split the work into batches, "+
			"or take one lock that covers them all", driver.ErrInvalid, n, wire.MaxSetSize)
	}
	requests := make([]*driver.Request, len(names))
	each := r.Each
	for i, name := range names {
		each.Name = name
		request, err := m.storeRequest(caller, &each)
		if err != nil {
			return nil, lockError(name, err)
		}
		requests[i] = request
	}
	return requests, nil
}

// checkSet finds the other reasons why an acquisition cannot succeed, before it takes any lock.
func (m *Manager) checkSet(caller *auth.Caller, r *SetRequest, requests []*driver.Request) error {
	if r.TryFirst < 0 || r.TryFirst > len(requests) || r.TryFirst > 0 && !r.Each.idempotent() {
		return fmt.Errorf("%w try_first %d: must be from 0 to the number of locks, %d, and requires a request_id",
			driver.ErrInvalid, r.TryFirst, len(requests))
	}
	if _, err := newDeadlockWait(caller, &r.Each, requests[0]); err != nil {
		return err
	}
	if err := newAcquisition(m.svc, requests[0], &r.Each).CheckUnrenewed(); err != nil {
		return err
	}
	return m.svc.Quota.CheckSetSize(caller, len(requests))
}

// announceSet turns the holds of a complete set into leases. Their events come only now, so that there are none for a
// lock that the caller never gets, and no further ones for each request of a long wait.
func (m *Manager) announceSet(
	ctx context.Context, caller *auth.Caller, holds []*driver.Hold, waited []time.Duration,
) []*Lease {
	storeID := m.svc.StoreID.Await(ctx)
	leases := make([]*Lease, len(holds))
	for i, h := range holds {
		leases[i] = m.newLease(h, storeID)
		leases[i].warning = m.svc.WarnOfLease(caller, &h.Request)
		m.emitWaiting(ctx, &h.Request)
		m.emitGrant(ctx, leases[i], waited[i])
	}
	return leases
}

// ReleaseMany is like Release for several leases, and returns the results in order.
func (m *Manager) ReleaseMany(ctx context.Context, caller *auth.Caller, ids []string) ([]error, error) {
	if n := len(ids); n == 0 || n > wire.MaxSetSize {
		return nil, fmt.Errorf("%w ids: found %d, expected 1 to %d", driver.ErrInvalid, n, wire.MaxSetSize)
	}
	results := make([]error, len(ids))
	m.releaseEach(len(ids), func(i int) {
		if _, results[i] = m.Release(ctx, caller, ids[i], ReleaseOptions{}); results[i] == nil {
			return
		}
		if l, err := Parse(ids[i]); err == nil {
			results[i] = lockError(l.Name(), results[i])
		}
	})
	return results, nil
}

// AbandonSet is like ReleaseRequest for every lock of a set whose leases the caller has not received. It returns the
// results sorted by name.
func (m *Manager) AbandonSet(ctx context.Context, caller *auth.Caller, r *SetRequest) ([]error, error) {
	requests, err := m.setRequests(caller, r)
	if err != nil {
		return nil, err
	}
	results := make([]error, len(requests))
	m.releaseEach(len(requests), func(i int) {
		l := &Lease{hold: &driver.Hold{Request: *requests[i]}, unannounced: true}
		l.SetUnanswered(r.Each.Unanswered)
		if err := m.end(ctx, caller, l, 0); err != nil {
			results[i] = lockError(l.Name(), err)
		}
	})
	return results, nil
}

// releaseEach calls release concurrently for each index below n, and blocks until all calls have returned. It begins
// with the last index, so that a set that waits for the first lock finds the others free.
func (m *Manager) releaseEach(n int, release func(i int)) {
	var wg sync.WaitGroup
	slots := make(chan struct{}, m.setWidth(lockset.MinWait))
	for i := n - 1; i >= 0; i-- {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			release(i)
		})
	}
	wg.Wait()
}

func (m *Manager) setWidth(wait time.Duration) int {
	return lockset.Width(new(m.svc.Store.Info()), wait)
}
