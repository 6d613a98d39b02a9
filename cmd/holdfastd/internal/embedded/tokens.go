package embedded

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/holdfast-go/holdfast/driver"
)

// Package etcdlock uses the revision that created a lock's key as its fencing token. Revisions start over in a new
// store, and go back when a disk is rolled back, which no member can tell from an ordinary restart. Nor can a running
// cluster skip revisions.
//
// So this store adds an offset to them. Before its first grant, every member begins a new epoch, whose offset brings
// tokens up to the time in microseconds. etcd performs far fewer than a million writes per second, so that exceeds
// every token issued before, even one that the disks have forgotten.

const (
	lockPrefix = "holdfast/"  // of package etcdlock's keys
	ownPrefix  = "holdfastd/" // of this package's keys
	epochsKey  = ownPrefix + "epochs"

	// recentEpochs is how many epochs are kept even if they have no locks, for the sake of requests in flight.
	recentEpochs = 16
)

// An epoch determines the tokens of the keys that were created from its revision until that of the next epoch.
type epoch struct {
	Revision int64 `json:"revision"`
	Offset   int64 `json:"offset"`
}

// epochs are in order of revision, and their offsets never decrease.
type epochs []epoch

// parseEpochs decodes the value at epochsKey. The last epoch begins with the write that added it.
func parseEpochs(kv *mvccpb.KeyValue) (epochs, error) {
	var es epochs
	if err := json.Unmarshal(kv.Value, &es); err != nil || len(es) == 0 {
		return nil, fmt.Errorf("the etcd key %s is damaged: %.100q", epochsKey, kv.Value)
	}
	es[len(es)-1].Revision = kv.ModRevision
	return es, nil
}

// at returns the epoch that includes a revision, or the zero epoch if there is none.
func (es epochs) at(revision int64) epoch {
	for _, e := range slices.Backward(es) {
		if e.Revision <= revision {
			return e
		}
	}
	return epoch{}
}

// token converts a revision. It leaves 0 unchanged.
func (es epochs) token(revision uint64) uint64 {
	return revision + uint64(es.at(int64(revision)).Offset)
}

// revision is the inverse of [epochs.token]. For a token that cannot have been issued, it returns a revision that
// matches no key.
func (es epochs) revision(token uint64) uint64 {
	const emptyStore = 1
	if token == 0 {
		return 0
	}
	for _, e := range slices.Backward(es) {
		revision := int64(token) - e.Offset
		if revision >= e.Revision && es.at(revision) == e {
			return uint64(revision)
		}
	}
	return emptyStore
}

// inUse returns the epochs that are recent or include one of the revisions.
func (es epochs) inUse(revisions []int64) epochs {
	used := map[epoch]bool{}
	for _, revision := range revisions {
		used[es.at(revision)] = true
	}
	var kept epochs
	for i, e := range es {
		if used[e] || i >= len(es)-recentEpochs {
			kept = append(kept, e)
		}
	}
	return kept
}

// beginEpoch makes the tokens of all later grants exceed the time in microseconds plus lead.
func beginEpoch(ctx context.Context, kv clientv3.KV, lead int64) error {
	for {
		current, err := kv.Get(ctx, epochsKey)
		if err != nil {
			return err
		}
		var es epochs
		if len(current.Kvs) > 0 {
			if es, err = parseEpochs(current.Kvs[0]); err != nil {
				return err
			}
		}
		last := es.at(current.Header.Revision)
		if len(es) > 2*recentEpochs {
			revisions, err := lockRevisions(ctx, kv)
			if err != nil {
				return err
			}
			es = es.inUse(revisions)
		}
		offset := max(last.Offset, time.Now().UnixMicro()+lead-current.Header.Revision)
		value, _ := json.Marshal(append(es, epoch{Offset: offset})) // integers always encode
		unchanged := clientv3.Compare(clientv3.ModRevision(epochsKey), "=", last.Revision)
		response, err := kv.Txn(ctx).If(unchanged).Then(clientv3.OpPut(epochsKey, string(value))).Commit()
		if err != nil || response.Succeeded {
			return err
		}
	}
}

// lockRevisions returns the revisions that created the keys of all holders and waiters.
func lockRevisions(ctx context.Context, kv clientv3.KV) ([]int64, error) {
	locks, err := kv.Get(ctx, lockPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	revisions := make([]int64, len(locks.Kvs))
	for i, lock := range locks.Kvs {
		revisions[i] = lock.CreateRevision
	}
	return revisions, nil
}

// readLocal returns a key from this member's copy of the database, or nil, and the revision that the copy has reached.
func readLocal(etcd *etcdserver.EtcdServer, key string) (kv *mvccpb.KeyValue, revision int64, err error) {
	select {
	case <-etcd.StoppingNotify():
		return nil, 0, fmt.Errorf("%w: the embedded store is stopping", driver.ErrUnavailable)
	default:
	}
	txn := etcd.KV().Read(mvcc.SharedBufReadTxMode, traceutil.TODO())
	defer txn.End()
	result, err := txn.Range(context.Background(), []byte(key), nil, mvcc.RangeOptions{})
	if err != nil {
		return nil, 0, err
	}
	if len(result.KVs) == 0 {
		return nil, result.Rev, nil
	}
	return result.KVs[0], result.Rev, nil
}

// localEpochs returns the epochs up to the revision that this member has reached, and that revision. They cover every
// key that has been read or written through this member.
func (s *Store) localEpochs() (epochs, int64, error) {
	if !s.isReady() {
		return nil, 0, s.errNotReady()
	}
	kv, revision, err := readLocal(s.etcd.Load(), epochsKey)
	if kv == nil {
		return nil, revision, err
	}
	if cached := s.epochs.Load(); cached != nil && cached.at(revision).Revision == kv.ModRevision {
		return *cached, revision, nil
	}
	es, err := parseEpochs(kv)
	if err != nil {
		return nil, 0, err
	}
	s.epochs.Store(&es)
	return es, revision, nil
}

// withRevisions returns copies of holds that have revisions in place of their tokens.
func (s *Store) withRevisions(ctx context.Context, holds ...*driver.Hold) ([]*driver.Hold, error) {
	es, reached, err := s.localEpochs()
	if err != nil {
		return nil, err
	}
	// Another member may have granted a hold in an epoch that has not arrived here yet.
	isAhead := func(h *driver.Hold) bool { return es == nil || es.revision(h.Token) > uint64(reached) }
	if slices.ContainsFunc(holds, isAhead) {
		if err := s.catchUp(ctx); err != nil {
			return nil, err
		}
		if es, _, err = s.localEpochs(); err != nil {
			return nil, err
		}
	}
	converted := make([]*driver.Hold, len(holds))
	for i, h := range holds {
		converted[i] = new(*h)
		converted[i].Token = es.revision(h.Token)
	}
	return converted, nil
}

// catchUp blocks until this member has applied everything that was committed before the call.
func (s *Store) catchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	return classify(s.etcd.Load().LinearizableReadNotify(ctx))
}

// Acquire implements [driver.Store]. After a recovery, it returns a [driver.PausedError] until the pause has ended.
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	info := s.Info()
	if err := info.Check(r); err != nil {
		return nil, err
	}
	if err := s.allowGrants(ctx); err != nil {
		return nil, err
	}
	h, err := s.backend.Acquire(ctx, r)
	if h == nil || h.Token == 0 {
		return h, err
	}
	es, _, epochsErr := s.localEpochs()
	if epochsErr != nil {
		return &driver.Hold{Request: h.Request}, errors.Join(epochsErr, err)
	}
	h.Token = es.token(h.Token)
	return h, err
}

// Renew implements [driver.Store].
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	converted, err := s.withRevisions(ctx, holds...)
	if err != nil {
		return slices.Repeat([]error{err}, len(holds))
	}
	return s.backend.Renew(ctx, converted)
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	converted, err := s.withRevisions(ctx, h)
	if err != nil {
		return err
	}
	return s.backend.Release(ctx, converted[0], delay)
}

// List implements [driver.Store].
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		for lock, err := range s.backend.List(ctx, prefix, exact) {
			var es epochs
			if err == nil {
				es, _, err = s.localEpochs()
			}
			if err != nil {
				yield(driver.LockInfo{Name: lock.Name}, err)
				return
			}
			for _, contenders := range [][]driver.Contender{lock.Holders, lock.Waiters} {
				for i := range contenders {
					contenders[i].Token = es.token(contenders[i].Token)
				}
			}
			if !yield(lock, nil) {
				return
			}
		}
		if pause := s.grants.paused(); pause != nil {
			yield(driver.LockInfo{Pause: pause}, nil)
		}
	}
}
