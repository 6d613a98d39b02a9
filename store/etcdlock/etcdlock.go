// Package etcdlock keeps locks in etcd 3.4 or later.
//
//	locks, err := etcdlock.Open(ctx, "etcd://10.0.0.1,10.0.0.2,10.0.0.3", nil)
//
// Around the program's own client it is holdfast.New(etcdlock.New(client), nil).
package etcdlock

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/batch"
)

// Store is a lock store in a cluster of etcd. Who holds a name or waits for it has a key below the name, on the one
// lease of its client. The revision that created the key is the place in the queue and the token.
type Store struct {
	client *clientv3.Client
	close  func() error // for a client that is ours
	writes batch.Group[clientv3.Op, clientv3.OpResponse]

	mu     sync.Mutex
	keys   map[string]string // of parties that asked for a name and did not release it, by id
	owners map[string]string // the ids of these keys
	mark   string            // at the end of new keys

	lease         atomic.Pointer[lease]
	turn          chan struct{} // holds one element while the lease is renewed
	keepAlives    keepAliveStream
	endKeepAlives context.CancelFunc // ends keepAlives
	streams       atomic.Int64       // of watches: one more for each that failed
}

// New makes a store around a client, which stays open when the store is closed.
func New(client *clientv3.Client) *Store {
	return &Store{
		client: client, close: func() error { return nil }, turn: make(chan struct{}, 1),
		keys: map[string]string{}, owners: map[string]string{}, mark: rand.Text(),
	}
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info {
	return driver.Info{
		Name: "etcd", Class: driver.ClassA, MaxRenewBatch: 100_000, MinTTL: time.Second,
		Shared: true, Semaphores: true, Fair: true, Fencing: true, Detach: true, List: true, Break: true,
	}
}

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	w := watch{cancel: func() {}}
	defer func() { w.cancel() }()
	var held error
	parties, err := s.join(ctx, r)
	for err == nil {
		i, l := parties.index(r.Owner), s.lease.Load()
		joined := i >= 0 && parties[i].lease == l.id // else the lease was lost, or somebody deleted the key
		switch {
		case !joined && r.Wait:
			parties, err = s.join(ctx, r)
			continue
		case !joined:
			s.free(s.take(r))
			return nil, parties.held()
		case i < parties.holders():
			return &driver.Hold{Request: *r, Token: parties[i].Token, ValidFrom: l.sent, State: l.id}, nil
		case !r.Wait:
			return &driver.Hold{Request: *r}, parties.held()
		}
		held = parties.held()
		if before, ends := parties.before(i); w.key == before {
			err = s.await(ctx, r, int64(parties[i].Token), &w, ends)
		} else { // a watch tells what happens from now on, so look again
			w.cancel()
			w = s.watch(ctx, r, before)
		}
		if err == nil {
			parties, err = s.look(ctx, r)
		}
	}
	if held != nil && ctx.Err() != nil {
		return nil, held
	}
	return nil, err
}

// join puts the key of r and reads the line. If r does not wait, the key is put only if it will hold.
func (s *Store) join(ctx context.Context, r *driver.Request) (line, error) {
	ctx, cancel := context.WithTimeout(ctx, r.TTL/3)
	defer cancel()
	renewed := driver.Now().Add(-r.TTL / 6)
	k, look := s.keyOf(r), readLine(r.Name)
	for last := int64(0); ; {
		l, err := s.session(ctx, r.TTL, renewed)
		if err != nil {
			return nil, err
		}
		put := clientv3.OpPut(k, value(r), clientv3.WithLease(l.id))
		var alone []clientv3.Cmp
		if !r.Wait { // nobody has come after the last of those with whom it would hold
			alone = append(alone, clientv3.Compare(clientv3.CreateRevision(keysOf(r.Name)), "<", last+1).WithPrefix())
		}
		answer, err := s.do(ctx, r.Name, clientv3.OpTxn(alone, []clientv3.Op{put, look}, []clientv3.Op{look}))
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			renewed = driver.Now()
			continue
		}
		if err != nil {
			return nil, s.fail(err)
		}
		txn := answer.Txn()
		parties := newLine(txn.Responses[len(txn.Responses)-1].GetResponseRange().Kvs)
		if txn.Succeeded || parties.index(r.Owner) >= 0 || !parties.admits(r) {
			return parties, nil
		}
		last = int64(parties[len(parties)-1].Token)
	}
}

func readLine(name string) clientv3.Op { return clientv3.OpGet(keysOf(name), clientv3.WithPrefix()) }

func (s *Store) get(ctx context.Context, limit time.Duration, what clientv3.Op) ([]*mvccpb.KeyValue, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	answer, err := s.client.Do(ctx, what)
	if err != nil {
		return nil, s.fail(err)
	}
	return answer.Get().Kvs, nil
}

func (s *Store) look(ctx context.Context, r *driver.Request) (line, error) {
	kvs, err := s.get(ctx, cmp.Or(r.TTL/3, patience), readLine(r.Name))
	return newLine(kvs), err
}

// Renew implements [driver.Store].
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	l, err := s.session(ctx, holds[0].Request.TTL, driver.Now())
	errs := make([]error, len(holds))
	for i, h := range holds {
		switch {
		case err != nil:
			errs[i] = err
		case h.State == nil:
			errs[i] = s.adopt(ctx, h, l)
		case !l.owners[h.ID()]:
			errs[i] = driver.ErrLost
		}
	}
	return errs
}

// find gives what another client keeps for an owner, or ErrLost.
func (s *Store) find(ctx context.Context, h *driver.Hold) (party, error) {
	parties, err := s.look(ctx, &h.Request)
	if i := parties.index(h.Owner); i >= 0 {
		return parties[i], nil
	}
	return party{}, cmp.Or(err, driver.ErrLost)
}

// adopt moves the key of another client to our lease.
func (s *Store) adopt(ctx context.Context, h *driver.Hold, l *lease) error {
	p, err := s.find(ctx, h)
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.keys[h.ID()], s.owners[p.key] = p.key, h.ID()
	s.mu.Unlock()
	put := clientv3.OpPut(p.key, "", clientv3.WithIgnoreValue(), clientv3.WithLease(l.id))
	answer, err := s.do(ctx, h.Name, clientv3.OpTxn([]clientv3.Cmp{created(p)}, []clientv3.Op{put}, nil))
	if err = s.fail(err); err == nil && !answer.Txn().Succeeded {
		err = driver.ErrLost
	}
	if err != nil {
		s.free(s.take(&h.Request)) // it may be ours already: then the next renewal of the lease deletes the key
		return err
	}
	h.State = l.id
	return nil
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	k := s.take(&h.Request)
	write := clientv3.OpDelete(k)
	if k == "" { // another client's, or one that was put late
		p, err := s.find(ctx, h)
		if err != nil {
			return err
		}
		write = clientv3.OpTxn([]clientv3.Cmp{created(p)}, []clientv3.Op{clientv3.OpDelete(p.key)}, nil)
	}
	defer s.free(k) // if the request fails, the next renewal of the lease deletes the key
	answer, err := s.do(ctx, h.Name, write)
	del, txn := answer.Del(), answer.Txn()
	if del != nil && del.Deleted == 0 || txn != nil && !txn.Succeeded {
		return driver.ErrLost
	}
	return s.fail(err)
}

// Close implements [driver.Store].
func (s *Store) Close() error {
	s.mu.Lock()
	empty := len(s.keys) == 0
	s.mu.Unlock()
	if l := s.lease.Load(); l != nil && empty {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_, _ = s.client.Revoke(ctx, l.id) // else it runs out
	}
	if s.endKeepAlives != nil {
		s.endKeepAlives()
	}
	return s.close()
}
