package zk

import (
	"context"
	"errors"
	"slices"
)

// Types of watch events.
const (
	eventDeleted     = 2
	eventDataChanged = 3
)

// A Deletion reports that a node no longer exists.
type Deletion struct {
	Path   string
	Marked bool // the node is known to have been deleted by [MarkAndDelete]
}

// Watch blocks until the node own or one of the others is deleted, the connection fails, or ctx is done. It returns
// true only if one of the others has been deleted and own still existed afterward. If it returns false, nothing is
// known about any of the nodes.
//
// Events arrive in order, but nothing delimits the events of one transaction. After an ordinary deletion, the next
// event could therefore report that the same transaction deleted own, and Watch returns false. It trusts only
// [MarkAndDelete], which deletes a single node. Recognizing it requires the transaction IDs that events have carried
// since ZooKeeper 3.9.
func (s *Session) Watch(ctx context.Context, own string, others []string) (Deletion, bool) {
	c, err := s.connected(ctx)
	if err != nil {
		return Deletion{}, false
	}
	w := &watcher{paths: append(slices.Clip(others), own), deleted: make(chan Deletion, 1)}
	c.subscribe(w)
	defer c.unsubscribe(w)

	// A watch fires only once. The mark consumes the data watch, and the child watch then reports the deletion.
	var ops []Op
	for _, path := range others {
		ops = append(ops, watchData(path), watchChildren(path))
	}
	// Reading own last shows that it outlived every deletion that precedes its watch.
	replies, err := c.do(ctx, append(ops, watchChildren(own)))
	if err != nil || replies[len(ops)].Err != nil {
		return Deletion{}, false
	}
	for i, path := range others {
		if err := replies[2*i+1].Err; err != nil {
			return Deletion{Path: path}, errors.Is(err, ErrNoNode)
		}
	}
	select {
	case d := <-w.deleted:
		return d, d.Marked && d.Path != own
	case <-c.ctx.Done():
	case <-ctx.Done():
	}
	return Deletion{}, false
}

// A watcher receives the events for one call to Watch.
type watcher struct {
	paths   []string
	changed int64         // the zxid of the last change to a node's data; guarded by the connection's mutex
	deleted chan Deletion // receives the first deletion
}

// notify handles an event for one of w's nodes. The zxid is -1 if the server does not report it.
func (w *watcher) notify(event int32, path string, zxid int64) {
	switch event {
	case eventDataChanged:
		w.changed = zxid
	case eventDeleted:
		select {
		case w.deleted <- Deletion{Path: path, Marked: zxid > 0 && zxid == w.changed}:
		default:
		}
	}
}
