package zk

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Types of watch events.
const (
	eventDeleted     = 2
	eventDataChanged = 3
)

// WatchLifetime is how long a caller may rely on a [Watch] before it starts another. The server silently discards the
// event if the connection lacks permission to read the node at that moment, as can happen while an ACL is replaced.
const WatchLifetime = 10 * time.Second

// maxWatchesPerRequest keeps a request below the server's limit on its size, jute.maxbuffer.
const maxWatchesPerRequest = 500

// A Deletion reports that a node no longer exists.
type Deletion struct {
	Path string

	// Marked is true if the node is known to have been deleted by [MarkAndDelete]. Recognizing that requires the
	// transaction IDs that events have carried since ZooKeeper 3.9.
	Marked bool
}

// A Watch reports the deletions among a set of nodes. It ends with its connection.
type Watch struct {
	conn      *conn
	paths     []string
	deletions []Deletion    // not yet returned by Next; guarded by conn.mu
	signal    chan struct{} // has a value if there may be deletions
}

// Watch starts watching the nodes at paths, runs one or more ops in the same round trip, and returns their replies. A
// missing node is reported as deleted. Watch fails like [Session.Do]. Otherwise the caller must close the result.
//
// The watches of a connection share those in the server, so a node costs the same however many of them include it.
func (s *Session) Watch(ctx context.Context, paths []string, ops ...Op) (*Watch, []Reply, error) {
	c, err := s.connected(ctx)
	if err != nil {
		return nil, nil, err
	}
	w := &Watch{conn: c, paths: paths, signal: make(chan struct{}, 1)}

	c.mu.Lock()
	var requests []Op
	for unwatched := range slices.Chunk(c.watches.add(w), maxWatchesPerRequest) {
		requests = append(requests, setWatches(unwatched))
	}
	// Even if another call has requested all the watches, the replies to ops show that the server has set them.
	r := c.send(append(requests, ops...))
	c.mu.Unlock()

	if err := c.wait(ctx, r); err != nil {
		w.Close()
		return nil, nil, err
	}
	return w, r.replies[len(requests):], nil
}

// Next blocks until at least one node has been deleted, and returns the deletions since the previous call. It returns
// none if the connection fails or ctx is done.
//
// Events arrive in order, but nothing delimits the events of one transaction, so the next event could report that the
// same transaction deleted another of the nodes. If settled is true, that is ruled out: all other nodes still existed
// after these deletions.
func (w *Watch) Next(ctx context.Context) (deletions []Deletion, settled bool) {
	for len(deletions) == 0 {
		select {
		case <-w.signal:
		case <-w.conn.ctx.Done():
			return nil, false
		case <-ctx.Done():
			return nil, false
		}
		w.conn.mu.Lock()
		deletions = w.deletions
		w.deletions = nil
		settled = w.conn.watches.settled
		w.conn.mu.Unlock()
	}
	return deletions, settled
}

// Close stops the watch. It sends no request, because the server drops its watches when their nodes are deleted.
func (w *Watch) Close() {
	w.conn.mu.Lock()
	defer w.conn.mu.Unlock()
	w.conn.watches.remove(w)
}

// watchTable mirrors the watches that the server has for one connection. It is guarded by the connection's mutex.
//
// A watch in the server fires only once, so each node has two. The mark of [MarkAndDelete] consumes the data watch, and
// the child watch then reports the deletion.
type watchTable struct {
	nodes map[string]*watchedNode // by path

	// settled is false while the latest deletion may be part of a transaction whose other events are still to come. A
	// marked deletion is alone in its transaction, and no transaction is in progress when the server sets watches.
	settled bool
}

type watchedNode struct {
	watches     map[*Watch]struct{}
	requestedAt driver.Instant // when the server was last asked to watch the node
	changedBy   int64          // the transaction that last changed the node's data, if known
}

// add subscribes w to its nodes, and returns the paths that the server must be asked to watch.
func (t *watchTable) add(w *Watch) (unwatched []string) {
	now := driver.Now()
	for _, path := range w.paths {
		node, known := t.nodes[path]
		if !known {
			node = &watchedNode{watches: map[*Watch]struct{}{}}
			t.nodes[path] = node
		}
		node.watches[w] = struct{}{}
		if !known || now.Sub(node.requestedAt) >= WatchLifetime {
			node.requestedAt = now
			unwatched = append(unwatched, path)
		}
	}
	return unwatched
}

func (t *watchTable) remove(w *Watch) {
	for _, path := range w.paths {
		node := t.nodes[path]
		if node == nil {
			continue
		}
		delete(node.watches, w)
		if len(node.watches) == 0 {
			delete(t.nodes, path)
		}
	}
}

// handleEvent passes an event to the node's watches. The zxid is -1 if the server does not report it.
func (t *watchTable) handleEvent(event int32, path string, zxid int64) {
	node := t.nodes[path]
	if node == nil {
		return
	}
	switch event {
	case eventDataChanged:
		node.changedBy = zxid
	case eventDeleted:
		marked := zxid > 0 && zxid == node.changedBy
		t.settled = marked
		delete(t.nodes, path)
		for w := range node.watches {
			w.deletions = append(w.deletions, Deletion{Path: path, Marked: marked})
			select {
			case w.signal <- struct{}{}:
			default:
			}
		}
	}
}
