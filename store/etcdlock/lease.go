package etcdlock

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
)

// A lease is an etcd lease that is granted once and left to expire.
//
// Keep-alives would be cheaper than moving keys between leases, but they bypass Raft. A deposed leader can
// acknowledge one, and a leader that resumes after a pause can revoke a lease that its successor has extended
// (https://github.com/etcd-io/etcd/issues/15247). No member considers a lease expired before its original TTL is up.
type lease struct {
	id      clientv3.LeaseID
	seconds int64  // the minimum remaining lifetime when the lease was chosen for a key
	term    uint64 // the Raft term in which the lease was granted
}

func ceilSeconds(d time.Duration) int64 { return int64((d-1)/time.Second) + 1 }

// A leasePool lets keys that are written at about the same time, with the same TTL, share a lease.
type leasePool struct {
	cluster *cluster

	mu     sync.Mutex
	leases map[int64]*pooledLease // by TTL in seconds
}

// A pooledLease is modified only while leasePool.mu is held.
type pooledLease struct {
	usableUntil driver.Instant
	ready       chan struct{} // closed once lease and err are final
	lease       lease
	err         error
}

func newLeasePool(c *cluster) *leasePool {
	return &leasePool{cluster: c, leases: map[int64]*pooledLease{}}
}

// get returns a lease that lasts for at least ttl from the time of the call.
//
// Each lease is granted with some slack and shared until the slack is used up. The slack is one second or 0.1% of the
// TTL, whichever is longer, which bounds the number of live leases for long TTLs.
func (p *leasePool) get(ctx context.Context, ttl time.Duration) (lease, error) {
	seconds := ceilSeconds(ttl)
	slack := max(seconds/1000, 1)
	ctx, cancel := requestContext(ctx)
	defer cancel()
	for {
		pooled, isNew := p.lookup(seconds, time.Duration(slack)*time.Second)
		if isNew {
			return p.fill(ctx, pooled, seconds, slack)
		}
		select {
		case <-pooled.ready:
		case <-ctx.Done():
			return lease{}, classify(ctx.Err())
		}
		if pooled.lease.id != clientv3.NoLease || pooled.err != nil {
			return pooled.lease, pooled.err
		}
	}
}

// lookup returns the current lease for a TTL. If there is none, it adds a placeholder that the caller must fill.
func (p *leasePool) lookup(seconds int64, slack time.Duration) (pooled *pooledLease, isNew bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := driver.Now()
	pooled = p.leases[seconds]
	if pooled != nil && now < pooled.usableUntil {
		return pooled, false
	}
	maps.DeleteFunc(p.leases, func(_ int64, l *pooledLease) bool { return now >= l.usableUntil })
	pooled = &pooledLease{usableUntil: now.Add(slack), ready: make(chan struct{})}
	p.leases[seconds] = pooled
	return pooled, true
}

// fill grants the lease for a placeholder and wakes the callers that are waiting for it.
func (p *leasePool) fill(ctx context.Context, pooled *pooledLease, seconds, slack int64) (lease, error) {
	l, err := p.grant(ctx, seconds+slack)
	l.seconds = seconds

	p.mu.Lock()
	defer p.mu.Unlock()
	pooled.lease = l
	if err != nil {
		pooled.usableUntil = 0
		if ctx.Err() == nil { // otherwise the waiting callers, which may have more time, try again themselves
			pooled.err = err
		}
	}
	close(pooled.ready)
	return l, err
}

// grant returns a new lease that is not shared.
func (p *leasePool) grant(ctx context.Context, seconds int64) (l lease, err error) {
	_, err = p.cluster.do(ctx, func(ctx context.Context, m *member) error {
		response, err := m.lessor.Grant(ctx, seconds)
		if err == nil {
			l = lease{id: response.ID, seconds: seconds, term: response.GetRaftTerm()}
		}
		return err
	})
	return l, err
}

// successor returns the lease to use when renewing a key that is attached to current. It lasts for at least ttl, and
// until every expiry that has already been confirmed for the key.
func (p *leasePool) successor(ctx context.Context, current lease, ttl time.Duration) (lease, error) {
	if ceilSeconds(ttl) >= current.seconds {
		return p.get(ctx, ttl)
	}
	response, err := p.timeToLive(ctx, current.id)
	if err != nil {
		return lease{}, err
	}
	switch remaining := response.TTL; { // rounded down; -1 if the lease is gone
	case remaining < ceilSeconds(ttl):
		return p.get(ctx, ttl)
	case response.GetRaftTerm() != current.term:
		// An election has extended the lease, but the previous leader could still revoke it at its original expiry.
		return p.grant(ctx, min(remaining+1, current.seconds))
	}
	return current, nil
}

func (p *leasePool) timeToLive(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseTimeToLiveResponse, error) {
	var response *clientv3.LeaseTimeToLiveResponse
	_, err := p.cluster.do(ctx, func(ctx context.Context, m *member) (err error) {
		response, err = m.lessor.TimeToLive(ctx, id)
		return err
	})
	return response, err
}

// isLeaseMissing reports whether a write failed because its lease has expired or been revoked.
func isLeaseMissing(err error) bool { return errors.Is(err, rpctypes.ErrLeaseNotFound) }

// discard removes a missing lease from the pool.
func (p *leasePool) discard(l lease) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.leases, func(_ int64, pooled *pooledLease) bool { return pooled.lease.id == l.id })
}
