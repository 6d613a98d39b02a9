package etcdlock

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/etcdlock/internal/batch"
)

// maxConcurrentChunks lets one call to Renew fill a few transactions at a time without flooding the cluster.
const maxConcurrentChunks = 10

// holdState is the State of a [driver.Hold].
type holdState struct {
	entry    atomic.Pointer[entry] // the last known version, which saves a read on each renewal
	renewals atomic.Int64          // how many have begun
}

// Renew implements [driver.Store].
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	errs := make([]error, len(holds))
	admitted := false
	err := s.cluster.gate.Renew(ctx, holds[0].TTL, func(ctx context.Context) error {
		admitted = true
		var wg sync.WaitGroup
		slots := make(chan struct{}, maxConcurrentChunks)
		for start := 0; start < len(holds); start += batch.MaxSize {
			end := min(start+batch.MaxSize, len(holds))
			slots <- struct{}{}
			wg.Go(func() {
				s.renewChunk(untimed(ctx), holds[start:end], errs[start:end])
				<-slots
			})
		}
		wg.Wait()
		return errs[0] // tells the gate whether the server responds
	})
	if !admitted {
		fill(errs, err)
	}
	return errs
}

func fill(errs []error, err error) {
	for i := range errs {
		errs[i] = err
	}
}

// renewChunk renews as many holds as fit in one transaction, and stores the outcomes in errs.
func (s *Store) renewChunk(ctx context.Context, holds []*driver.Hold, errs []error) {
	entries, err := s.prefetch(ctx, holds)
	if driver.IsOutage(err) {
		fill(errs, err)
		return
	}
	var wg sync.WaitGroup
	for i, h := range holds {
		wg.Go(func() { errs[i] = s.renew(ctx, h, entries[i]) })
	}
	wg.Wait()
}

// prefetch returns the last known entry of each hold, or nil where there is none. It reads those that are not cached
// in one request, and returns the others even if that fails.
func (s *Store) prefetch(ctx context.Context, holds []*driver.Hold) ([]*entry, error) {
	entries := make([]*entry, len(holds))
	if err := ctx.Err(); err != nil {
		return entries, classify(err)
	}
	var uncached []int
	var reads []clientv3.Op
	for i, h := range holds {
		if state := stateOf(h); state != nil {
			entries[i] = state.entry.Load()
			continue
		}
		uncached = append(uncached, i)
		reads = append(reads, clientv3.OpGet(defaultKey(&h.Request)))
	}
	if len(reads) == 0 {
		return entries, nil
	}
	result, err := s.cluster.commit(ctx, clientv3.OpTxn(nil, reads, nil))
	if err != nil {
		return entries, err
	}
	for j, i := range uncached {
		entries[i] = rangeQueue(result.Responses[j]).find(func(e *entry) bool { return e.matches(holds[i]) })
	}
	return entries, nil
}

// stateOf returns h's cached entry, or nil if h comes from another client or is an edited copy.
func stateOf(h *driver.Hold) *holdState {
	state, ok := h.State.(*holdState)
	if !ok || !state.entry.Load().matches(h) {
		return nil
	}
	return state
}

// renew renews one hold, whose entry is e unless that is nil.
func (s *Store) renew(ctx context.Context, h *driver.Hold, e *entry) (err error) {
	if e == nil {
		e, err = s.find(ctx, h)
		if err != nil {
			return err
		}
	}
	holding, err := s.isHolder(ctx, e)
	if err != nil {
		return err
	}
	if !holding {
		return driver.ErrLost
	}
	state := cmp.Or(stateOf(h), new(holdState))
	renewal := state.renewals.Add(1)
	for range maxAttempts {
		holder := *e
		holder.position = granted // spares later renewals the survey
		e, _, err = s.extend(ctx, &holder, h.TTL)
		if e != nil {
			state.remember(e)
		}
		// A renewal that has been hedged does not try again. On a slow network, its writes would keep defeating those of
		// later renewals, whose confirmations are worth more.
		if !errors.Is(err, errContended) || state.renewals.Load() != renewal {
			break
		}
	}
	return err
}

// remember caches a holder's entry, unless a concurrent renewal has seen a later version.
func (s *holdState) remember(e *entry) {
	holder := *e
	holder.position = granted
	for {
		known := s.entry.Load()
		if known != nil && known.modRevision > e.modRevision {
			return
		}
		if s.entry.CompareAndSwap(known, &holder) {
			return
		}
	}
}

// extend writes e so that it lasts for at least ttl from now, and performs reads in the same transaction. It returns
// the new version of e and the responses to the reads, or ErrLost if e has expired or been released. If it returns
// errContended, the caller may try again with the version that is returned too.
//
// The lease is chosen after e was read, and the write requires that e has not changed since. Without that order, a
// delayed write could undo a newer renewal by moving the key back to an older lease.
func (s *Store) extend(
	ctx context.Context, e *entry, ttl time.Duration, reads ...clientv3.Op,
) (*entry, []*pb.ResponseOp, error) {
	l, err := s.leases.successor(ctx, e.lease, ttl)
	if err != nil {
		return nil, nil, err
	}
	next := *e
	next.lease = l
	next.ttl = ttl
	next.expiresAt = max(e.expiresAt, time.Now().Add(ttl).UnixMilli())
	result, err := s.cluster.write(ctx, e.key, clientv3.OpTxn(
		e.unchanged(), append([]clientv3.Op{next.put()}, reads...), []clientv3.Op{clientv3.OpGet(e.key)}))
	switch {
	case isLeaseMissing(err):
		s.leases.discard(l)
		return e, nil, errContended
	case err != nil:
		return nil, nil, err
	case result.Succeeded:
		next.modRevision = result.Responses[0].GetResponsePut().Header.Revision
		return &next, result.Responses[1:], nil
	}
	current := rangeQueue(result.Responses[0])
	if len(current) == 0 || current[0].owner != e.owner || current[0].token != e.token {
		return nil, nil, driver.ErrLost
	}
	return current[0], nil, errContended
}
