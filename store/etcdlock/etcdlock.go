// Package etcdlock stores locks in an etcd cluster. It supports every lock mode, fair queuing, fencing tokens and
// detached holds, and tolerates the failure of any minority of the cluster's members.
//
// Use [Open] to connect by URL, or [New] to use an existing etcd client. Acquiring, renewing and releasing a lock are
// all writes, so the cluster must run with automatic compaction.
package etcdlock

import (
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
)

// maxConcurrentRenewals lets one call to Renew fill a few transactions at a time without flooding the cluster.
const maxConcurrentRenewals = 400

const listPageSize = 1000

// Store is a [driver.Store] backed by etcd.
//
// Each holder or waiter has one key under the lock's name. The revision that created the key is both its queue
// position and its fencing token. The key is attached to an etcd lease that is never kept alive, and a renewal moves
// it to a newer lease. The store therefore has no session, and any client can renew or release any hold.
type Store struct {
	cluster    *cluster
	leases     *leasePool
	ownsClient bool
	warnings   []string
}

// New returns a store that uses the endpoints, credentials and dial options of client. It does not block, and closing
// the store leaves client open.
//
// The store opens a separate connection so that it can avoid unhealthy members. If client.KV has been replaced, for
// example by package namespace, requests go through client instead and may time out while a member is unhealthy.
func New(client *clientv3.Client) *Store {
	c := newCluster(client)
	return &Store{cluster: c, leases: newLeasePool(c)}
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info {
	return driver.Info{
		Name: "etcd", Class: driver.ClassA, MaxRenewBatch: 100_000, MinTTL: time.Second,
		Shared: true, Semaphores: true, Fair: true, Fencing: true, Detach: true, List: true, Break: true,
		Warnings: s.warnings,
	}
}

// holdState caches the last known version of a hold's entry, which saves a read on each renewal.
type holdState = atomic.Pointer[entry]

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	info := s.Info()
	if err := info.Check(r); err != nil {
		return nil, err
	}
	a := &acquisition{store: s, request: r}
	h, err := a.run(ctx)
	if errors.Is(err, driver.ErrUnavailable) && ctx.Err() != nil && a.heldErr != nil {
		return nil, a.heldErr
	}
	return h, err
}

// Renew implements [driver.Store].
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	errs := make([]error, len(holds))
	pending := make(chan int, len(holds))
	for i := range holds {
		pending <- i
	}
	close(pending)
	var wg sync.WaitGroup
	for range min(len(holds), maxConcurrentRenewals) {
		wg.Go(func() {
			for i := range pending {
				errs[i] = s.renew(ctx, holds[i])
			}
		})
	}
	wg.Wait()
	return errs
}

func (s *Store) renew(ctx context.Context, h *driver.Hold) error {
	if ctx.Err() != nil {
		return classify(ctx.Err())
	}
	state, cached := h.State.(*holdState)
	if !cached || !state.Load().matches(h) {
		e, holding, err := s.find(ctx, h)
		if err != nil {
			return err
		}
		if !holding {
			return driver.ErrLost
		}
		state = new(holdState)
		state.Store(e)
	}
	e, err := s.extend(ctx, state.Load(), h.TTL)
	if err == nil {
		state.Store(e)
	}
	return err
}

// extend makes e last for at least ttl from now and returns its new version. It returns ErrLost if e has expired or
// been released.
//
// The lease is chosen after e was read, and the write requires that e has not changed since. Without that order, a
// delayed write could undo a newer renewal by moving the key back to an older lease.
func (s *Store) extend(ctx context.Context, e *entry, ttl time.Duration) (*entry, error) {
	for {
		l, err := s.leases.successor(ctx, e.lease, ttl)
		if err != nil {
			return nil, err
		}
		next := *e
		next.lease, next.ttl = l, ttl
		next.expiresAt = max(e.expiresAt, time.Now().Add(ttl).UnixMilli())
		unchanged := clientv3.Compare(clientv3.ModRevision(e.key), "=", e.modRevision)
		result, err := s.cluster.write(ctx, e.key, clientv3.OpTxn(
			[]clientv3.Cmp{unchanged}, []clientv3.Op{next.put()}, []clientv3.Op{clientv3.OpGet(e.key)}))
		switch {
		case s.leases.discardIfMissing(l, err):
			continue
		case err != nil:
			return nil, err
		case result.Succeeded:
			next.modRevision = result.Responses[0].GetResponsePut().Header.Revision
			return &next, nil
		}
		current := parseQueue(result.keyValues())
		if len(current) == 0 || current[0].owner != e.owner || current[0].token != e.token {
			return nil, driver.ErrLost
		}
		e = current[0]
	}
}

// Release implements [driver.Store]. The delay is rounded up to whole seconds.
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if h.Token != 0 && delay <= 0 {
		// The entry is nearly always at its default key, in which case there is no need to read the queue.
		e := &entry{key: defaultKey(&h.Request), owner: h.Owner, token: int64(h.Token)}
		if err := s.endOwnership(ctx, e, clientv3.OpDelete(e.key)); !errors.Is(err, driver.ErrLost) {
			return err
		}
	}
	e, holding, err := s.find(ctx, h)
	if err != nil {
		return err
	}
	if delay <= 0 || !holding {
		return s.endOwnership(ctx, e, clientv3.OpDelete(e.key))
	}
	retired := *e
	retired.owner = driver.NewRetiredOwner()
	retired.expiresAt = time.Now().Add(delay).UnixMilli()
	for {
		if retired.lease, err = s.leases.grant(ctx, ceilSeconds(delay)); err != nil {
			return err
		}
		if err := s.endOwnership(ctx, e, retired.put()); !s.leases.discardIfMissing(retired.lease, err) {
			return err
		}
	}
}

// Break implements [driver.Store].
func (s *Store) Break(ctx context.Context, r *driver.BreakRequest) error {
	return s.Release(ctx, r.Hold(), 0)
}

// endOwnership applies op, which deletes e or replaces its owner. It returns ErrLost if e is already gone.
func (s *Store) endOwnership(ctx context.Context, e *entry, op clientv3.Op) error {
	result, err := s.cluster.write(ctx, e.key, clientv3.OpTxn(e.exists(), []clientv3.Op{op}, nil))
	// If the request was sent twice, the first copy may be the reason that the entry is gone.
	if err == nil && !result.Succeeded && !result.resent {
		return driver.ErrLost
	}
	return err
}

// find returns the entry for h and reports whether it holds the lock. It returns ErrLost if there is no such entry.
func (s *Store) find(ctx context.Context, h *driver.Hold) (e *entry, holding bool, err error) {
	q, err := s.readQueue(ctx, h.Name)
	if err != nil {
		return nil, false, err
	}
	i := q.index(h.Owner)
	if i < 0 || !q[i].matches(h) {
		return nil, false, driver.ErrLost
	}
	return q[i], i < q.holders(), nil
}

func (s *Store) readQueue(ctx context.Context, name string) (queue, error) {
	response, err := s.cluster.read(ctx, getQueue(name))
	return parseQueue(response.GetKvs()), err
}

// List implements [driver.Store]. Age and ExpiresIn are estimates based on the clients' clocks.
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	keyPrefix := rootPrefix + prefix
	if exact {
		keyPrefix = queuePrefix(prefix)
	}
	return func(yield func(driver.LockInfo, error) bool) {
		var current string
		var kvs []*mvccpb.KeyValue
		flush := func() bool { return len(kvs) == 0 || yield(parseQueue(kvs).lockInfo(current), nil) }
		for kv, err := range s.cluster.scan(ctx, keyPrefix, listPageSize) {
			if err != nil {
				yield(driver.LockInfo{Name: prefix}, err)
				return
			}
			name, isEntry := lockName(string(kv.Key))
			if !isEntry {
				continue
			}
			if name != current {
				if !flush() {
					return
				}
				current, kvs = name, nil
			}
			kvs = append(kvs, kv)
		}
		flush()
	}
}

// Close implements [driver.Store].
func (s *Store) Close() error {
	s.cluster.close()
	if s.ownsClient {
		return s.cluster.client.Close()
	}
	return nil
}
