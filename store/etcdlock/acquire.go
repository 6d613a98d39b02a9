package etcdlock

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
)

// An acquisition is the state of one call to Acquire.
type acquisition struct {
	store   *Store
	request *driver.Request

	queue     queue          // as last read, less the deletions reported since
	token     int64          // of the entry that this call last wrote
	validFrom driver.Instant // when that write began
	watch     *watch         // nil until the call has to wait
	heldErr   error          // set once the lock has been found taken
}

func (a *acquisition) run(ctx context.Context) (*driver.Hold, error) {
	defer func() { a.watch.stop() }()
	r := a.request
	for {
		var err error
		switch i := a.queue.index(r.Owner); {
		case i < 0 && !r.Wait && !a.queue.admits(r):
			return nil, driver.HeldError(a.queue[0].label)
		case i < 0:
			err = a.join(ctx)
		case a.queue[i].limit != r.Limit:
			return nil, driver.ErrLimitChanged
		case a.queue[i].token != a.token: // an earlier attempt created the entry
			err = a.refresh(ctx, a.queue[i])
		case i < a.queue.holders():
			state := new(holdState)
			state.Store(a.queue[i])
			return &driver.Hold{Request: *r, Token: uint64(a.token), ValidFrom: a.validFrom, State: state}, nil
		case !r.Wait:
			return &driver.Hold{Request: *r}, driver.HeldError(a.queue[0].label)
		default:
			a.heldErr = driver.HeldError(a.queue[0].label)
			err = a.wait(ctx, i)
		}
		if err != nil {
			return nil, err
		}
	}
}

// join tries to create the caller's entry, and reads the queue in the same transaction. It creates nothing if the
// owner has joined since the queue was last read or, for a caller that will not wait, if anyone has.
func (a *acquisition) join(ctx context.Context) error {
	s, r := a.store, a.request
	start := driver.Now()
	l, err := s.leases.get(ctx, r.TTL)
	if err != nil {
		return err
	}
	key, guarded := defaultKey(r), queuePrefix(r.Name)
	if r.Wait {
		guarded = key
	}
	if a.queue.hasKey(key) {
		key += strconv.FormatInt(a.queue.lastToken(), 10)
	}
	cancelMarker := rootPrefix + r.Name + markerSeparator + rand.Text()

	// Joins of the same lock must not share a transaction, or their entries would have the same token.
	result, err := s.cluster.write(ctx, queuePrefix(r.Name), clientv3.OpTxn(
		[]clientv3.Cmp{
			clientv3.Compare(clientv3.CreateRevision(guarded), "<", a.queue.lastToken()+1).WithPrefix(),
			clientv3.Compare(clientv3.CreateRevision(cancelMarker), "=", 0),
		},
		[]clientv3.Op{newEntry(key, r, l).put(), getQueue(r.Name)},
		[]clientv3.Op{getQueue(r.Name)}))
	if result.resent || errors.Is(err, driver.ErrUnavailable) {
		// A copy of the request may be stuck in a paused or partitioned member. If it were applied after the release,
		// it would block the lock until the lease expired.
		s.cluster.putInBackground(cancelMarker, l)
	}
	if s.leases.discardIfMissing(l, err) {
		return nil
	}
	if err != nil {
		return err
	}
	a.queue = parseQueue(result.keyValues())
	if result.Succeeded {
		a.token, a.validFrom = a.queue.lastToken(), start
	}
	return nil
}

// refresh extends the caller's entry, if it still exists, and rereads the queue.
func (a *acquisition) refresh(ctx context.Context, e *entry) (err error) {
	start := driver.Now()
	if _, err := a.store.extend(ctx, e, a.request.TTL); err == nil {
		a.token, a.validFrom = e.token, start
	} else if !errors.Is(err, driver.ErrLost) {
		return err
	}
	a.queue, err = a.store.readQueue(ctx, a.request.Name)
	return err
}

// wait blocks until the queue may have changed for the waiter at position i, and updates a.queue.
//
// A waiter far from the front watches a single entry, so the cost of a release does not depend on the queue's length.
// Near the front it watches the whole queue and can take the lock without another read, because the same ordered
// stream would first have reported the deletion of its own entry.
func (a *acquisition) wait(ctx context.Context, i int) error {
	refreshAt := a.validFrom.Add(a.request.TTL / 3)
	if driver.Now() >= refreshAt {
		return a.refresh(ctx, a.queue[i])
	}
	wholeQueue := queuePrefix(a.request.Name)
	prefix := wholeQueue
	if e := a.queue.secondBlocker(i); e != nil {
		prefix = e.key
	}
	if a.watch == nil || a.watch.prefix != prefix {
		return a.startWatch(ctx, prefix)
	}
	if a.watch.hasGap {
		a.watch.hasGap = false
		_, err := a.readWatched(ctx, prefix)
		return err
	}

	deletions, ok := a.watch.next(ctx, refreshAt.Sub(driver.Now()))
	switch {
	case ctx.Err() != nil:
		return classify(ctx.Err())
	case !ok:
		return a.startWatch(ctx, prefix)
	case driver.Now() >= refreshAt: // the process may have been paused, in which case the deletions are out of date
		return a.refresh(ctx, a.queue[i])
	case len(deletions) > 0 && prefix != wholeQueue:
		return a.startWatch(ctx, wholeQueue)
	}
	for _, event := range deletions {
		a.queue = a.queue.remove(event.Kv)
	}
	return nil
}

// startWatch replaces the watch and reads the watched keys in the same round trip. Starting the watch at the revision
// of the previous read would save that request, but etcd delays such watches by up to 100 ms.
func (a *acquisition) startWatch(ctx context.Context, prefix string) error {
	defer a.watch.stop() // not yet, because the etcd client closes a stream along with its last watch
	var (
		wg       sync.WaitGroup
		watchErr error
	)
	wg.Go(func() { a.watch, watchErr = newWatch(ctx, a.store.cluster, prefix) })
	revision, err := a.readWatched(ctx, prefix)
	wg.Wait()
	if err := cmp.Or(err, watchErr); err != nil {
		return err
	}
	a.watch.hasGap = revision < a.watch.revision
	return nil
}

// readWatched updates a.queue with any deletions under prefix, and returns the revision at which it read them. It
// omits the entries behind the caller, which cannot affect it.
func (a *acquisition) readWatched(ctx context.Context, prefix string) (revision int64, err error) {
	get := clientv3.OpGet(prefix, clientv3.WithPrefix(), clientv3.WithMaxCreateRev(a.token))
	response, err := a.store.cluster.read(ctx, get)
	if err != nil {
		return 0, err
	}
	found, wholeQueue := parseQueue(response.Kvs), queuePrefix(a.request.Name)
	if prefix == wholeQueue {
		a.queue = found
	} else if !found.hasKey(prefix) {
		return a.readWatched(ctx, wholeQueue)
	}
	return response.Header.Revision, nil
}
