package etcdlock

import (
	"context"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/holdfast-go/holdfast/driver"
)

// A watch reports deletions of the keys under a prefix.
type watch struct {
	cluster *cluster
	prefix  string
	stream  int64
	events  clientv3.WatchChan
	cancel  context.CancelFunc

	revision int64 // every deletion after this revision is reported
	hasGap   bool  // the keys were last read before that revision, so events must not be used until they are read again
}

// newWatch blocks until the server has started or rejected the watch. A rejection is reported by next.
func newWatch(ctx context.Context, c *cluster, prefix string) (*watch, error) {
	w := &watch{cluster: c, prefix: prefix, stream: c.watchStream.Load()}
	// The etcd client puts watches with equal metadata on the same gRPC stream.
	watchCtx := metadata.NewOutgoingContext(ctx, metadata.Pairs("holdfast-stream", strconv.FormatInt(w.stream, 10)))
	watchCtx, w.cancel = context.WithCancel(clientv3.WithRequireLeader(watchCtx))
	_, err := c.do(ctx, func(ctx context.Context, m *member) error {
		defer context.AfterFunc(ctx, w.cancel)()
		w.events = m.watcher.Watch(watchCtx, prefix,
			clientv3.WithPrefix(), clientv3.WithFilterPut(), clientv3.WithCreatedNotify())
		w.revision = (<-w.events).Header.Revision
		return nil
	})
	if err != nil {
		w.cancel()
		return nil, err
	}
	return w, nil
}

// next waits at most timeout for deletions, and may return earlier without any. It returns false if the watch has
// failed or ctx is done.
func (w *watch) next(ctx context.Context, timeout time.Duration) ([]*clientv3.Event, bool) {
	select {
	case response := <-w.events:
		if len(response.Events) > 0 {
			return response.Events, true
		}
		if driver.SleepJitter(ctx, retryInterval) {
			// A stream keeps the auth token it was opened with, which may have expired. Move on to a new stream.
			w.cluster.watchStream.CompareAndSwap(w.stream, w.stream+1)
		}
		return nil, false
	case <-time.After(min(timeout, idleCheckInterval)):
		w.cluster.checkIfIdle() // a paused member looks the same as a lock that is still held
		return nil, true
	case <-ctx.Done():
		return nil, false
	}
}

// stop ends the watch. It does nothing if w is nil.
func (w *watch) stop() {
	if w != nil {
		w.cancel()
	}
}
