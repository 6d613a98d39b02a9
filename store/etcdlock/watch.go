package etcdlock

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/holdfast-go/holdfast/driver/retry"
)

var errWatchFailed = errors.New("the watch has failed")

// A watch reports deletions of the keys in a range.
type watch struct {
	streams *streamPool
	stream  int64
	keys    keyRange
	events  clientv3.WatchChan
	cancel  context.CancelFunc

	revision int64 // every deletion after this revision is reported
	hasGap   bool  // events do not account for everything since the keys were last read, so they must be read again
}

// newWatch blocks until the server has started or rejected the watch. A rejection is reported by next.
func newWatch(ctx context.Context, c *cluster, keys keyRange) (*watch, error) {
	w := &watch{streams: &c.streams, stream: c.streams.get(), keys: keys}
	defer c.streams.put(w.stream)

	// The etcd client puts watches with equal metadata on the same gRPC stream.
	watchCtx := metadata.NewOutgoingContext(ctx, metadata.Pairs("holdfast-stream", strconv.FormatInt(w.stream, 10)))
	watchCtx, w.cancel = context.WithCancel(clientv3.WithRequireLeader(watchCtx))
	_, err := c.do(ctx, func(ctx context.Context, m *member) error {
		defer context.AfterFunc(ctx, w.cancel)()
		w.events = m.watcher.Watch(withMember(watchCtx, m), keys.start,
			clientv3.WithRange(keys.end), clientv3.WithFilterPut(), clientv3.WithCreatedNotify())
		w.revision = (<-w.events).Header.GetRevision() // a watch that has failed has no header
		return nil
	})
	if err != nil {
		w.cancel()
		return nil, err
	}
	return w, nil
}

// next waits at most timeout for deletions. It returns errWatchFailed if the watch must be replaced, and
// ErrUnavailable if ctx is done.
func (w *watch) next(ctx context.Context, timeout time.Duration) ([]*clientv3.Event, error) {
	select {
	case response := <-w.events:
		if len(response.Events) > 0 {
			return response.Events, nil
		}
		if !retry.SleepJitter(ctx, retryInterval) {
			return nil, classify(ctx.Err())
		}
		w.streams.discard(w.stream) // a stream keeps the auth token it was opened with, which may have expired
		return nil, errWatchFailed
	case <-time.After(timeout):
		return nil, nil
	case <-ctx.Done():
		return nil, classify(ctx.Err())
	}
}

// stop ends the watch. It does nothing if w is nil.
func (w *watch) stop() {
	if w != nil {
		w.cancel()
	}
}

// A streamPool hands out the IDs of watch streams on which no watch is being created. The etcd client creates only one
// watch per round trip on each stream, which is too slow for a crowd of waiters. The gate bounds the number of streams.
type streamPool struct {
	mu     sync.Mutex
	idle   []int64
	issued int64 // the highest ID so far
	stale  int64 // IDs up to this one are no longer used
}

func (p *streamPool) get() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		p.issued++
		return p.issued
	}
	id := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	return id
}

func (p *streamPool) put(id int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if id > p.stale {
		p.idle = append(p.idle, id)
	}
}

// discard stops the use of a stream and of all older ones.
func (p *streamPool) discard(id int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stale = max(p.stale, id)
	p.idle = slices.DeleteFunc(p.idle, func(id int64) bool { return id <= p.stale })
}
