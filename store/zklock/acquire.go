package zklock

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// errDequeued means that a request must start over, because its node was removed or a concurrent call took over.
var errDequeued = fmt.Errorf("%w: zookeeper: the queue entry was removed", driver.ErrUnavailable)

// Acquire implements [driver.Store]. It returns [holdfast.ErrRefused] while the client's session is full.
func (s *store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	info := s.Info()
	if err := info.Check(r); err != nil {
		return nil, err
	}
	for {
		a := &acquisition{store: s, request: r, session: s.currentSession()}
		h, err := a.run(ctx)
		a.session.noteDenial(err)
		if err != nil && ctx.Err() != nil && a.held != nil {
			return nil, a.held
		}
		startOver := errors.Is(err, errDequeued) || errors.Is(err, zk.ErrExpired)
		if !startOver || ctx.Err() != nil {
			return h, err
		}
	}
}

// An acquisition is one call's attempt to obtain a lock through one node.
type acquisition struct {
	*store
	request   *driver.Request
	session   *session
	contender *contender
	held      error // set once a waiting request has found the lock taken
	sawMarker bool  // the latest look at the lock's directory showed a marker; see marker.go
}

// run joins the queue and, if the request waits, stays in it until the lock is granted or the node is lost.
func (a *acquisition) run(ctx context.Context) (*driver.Hold, error) {
	w, err := a.join(ctx)
	for err == nil && w != nil {
		if !a.request.Wait {
			return nil, a.withdraw(ctx, w.first)
		}
		w, err = a.wait(ctx, w)
	}
	if err == nil && a.sawMarker {
		err = a.awaitMinimum(ctx)
	}
	if err != nil {
		return nil, err
	}
	token, err := a.contenders.grant(a.contender)
	if err != nil {
		return nil, err
	}
	return &driver.Hold{Request: *a.request, Token: token, ValidFrom: a.session.validFrom()}, nil
}

// join adds the request to the queue, or finds its node from an earlier call. Like the other steps, it returns the
// window to watch, or nil if the request holds the lock.
func (a *acquisition) join(ctx context.Context) (*window, error) {
	a.contender = a.contenders.active(a.request.ID())
	if a.contender != nil {
		return a.resume(ctx)
	}
	dir := a.dir(a.request.Name)
	if !a.request.Wait {
		if err := a.checkFree(ctx, dir); err != nil {
			return nil, err
		}
	}
	c := &contender{
		id:      a.request.ID(),
		session: a.session,
		dir:     dir,
		prefix:  dir + "/" + newNodePrefix(a.request.Limit),
		created: make(chan struct{}),
	}
	a.contender = c
	children, err := a.create(ctx)
	if err != nil {
		return nil, err
	}
	q, err := a.parseListing(dir, children)
	if err != nil {
		return nil, err
	}
	return a.locate(ctx, q)
}

// checkFree returns ErrHeld if the request would have to wait. Reading first means that most failed attempts create no
// node and do not block each other.
func (a *acquisition) checkFree(ctx context.Context, dir string) error {
	children, err := a.readChildren(ctx, a.session, dir)
	if err != nil {
		return err
	}
	q, err := a.parseListing(dir, children)
	if err != nil {
		return err
	}
	q = append(q, entry{limit: a.request.Limit})
	if q.lastHolds() {
		return nil
	}
	return a.describeHolder(ctx, a.holderPath(q[0].path))
}

// parseListing is like parseQueue, and also notes whether the lock has a marker.
func (a *acquisition) parseListing(dir string, children *zk.Reply) (queue, error) {
	a.sawMarker = listsMarker(children)
	return parseQueue(dir, children)
}

// holderPath returns the node that has the holder's label, given the first in the queue. If the lock has a marker, that
// first node may only be waiting for it.
func (a *acquisition) holderPath(first string) string {
	if a.sawMarker {
		return markerPath(a.dir(a.request.Name))
	}
	return first
}

// describeHolder returns ErrHeld, with the label of the holder at path if that can be read.
func (a *acquisition) describeHolder(ctx context.Context, path string) error {
	replies, err := a.do(ctx, a.session, zk.GetData(path))
	if err != nil {
		return driver.ErrHeld
	}
	return heldError(&replies[0])
}

// heldError returns ErrHeld, with the label from the reply to GetData unless that holder has left.
func heldError(reply *zk.Reply) error {
	holder, err := parseNode(reply)
	if err != nil {
		return driver.ErrHeld
	}
	return driver.HeldError(holder.Label)
}

// create registers the contender, creates its node, and returns the reply that lists its directory.
func (a *acquisition) create(ctx context.Context) (*zk.Reply, error) {
	c := a.contender
	defer close(c.created)
	ops := []zk.Op{zk.Create(c.prefix, nodeData(a.request), a.acl, zk.EphemeralSequential), zk.GetChildren(c.dir)}
	var sent driver.Instant
	var replies []zk.Reply
	err := a.admit(ctx, a.session, func(ctx context.Context) (err error) {
		// Registering this late means that a request that is never sent leaves nothing to clean up.
		if err := a.contenders.add(c); err != nil {
			return err
		}
		sent = driver.Now()
		replies, err = a.session.Do(ctx, ops...)
		return err
	})
	// Empty directories are deleted at any time, so this can take more than one attempt.
	for err == nil && errors.Is(replies[0].Err, zk.ErrNoNode) {
		err = a.admit(ctx, a.session, func(ctx context.Context) (err error) {
			sent = driver.Now()
			replies, err = a.createDir(ctx, a.session, c.dir, a.request.Name, ops...)
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	path, err := replies[0].Path()
	if err != nil {
		return nil, err
	}
	a.session.confirm(sent)
	a.contenders.setNode(c, node{path: path, token: uint64(replies[0].Zxid)})
	return &replies[1], nil
}

// createDir creates dir, with the given data, and any missing ancestors. It runs ops in the same round trip and
// returns their replies.
func (s *store) createDir(ctx context.Context, sess *session, dir, data string, ops ...zk.Op) ([]zk.Reply, error) {
	var creates []zk.Op
	for i := 1; i < len(dir); i++ {
		if dir[i] == '/' {
			creates = append(creates, zk.Create(dir[:i], nil, s.acl, zk.Persistent))
		}
	}
	creates = append(creates, zk.Create(dir, []byte(data), s.acl, zk.Container))
	replies, err := sess.Do(ctx, append(creates, ops...)...)
	if err != nil {
		return nil, err
	}
	// Creating an ancestor may be forbidden even if it exists, so its error matters only if it explains an ErrNoNode.
	for _, reply := range replies[:len(creates)] {
		if errors.Is(reply.Err, zk.ErrNodeExists) {
			err = nil
		} else if err == nil || !errors.Is(reply.Err, zk.ErrNoNode) {
			err = reply.Err
		}
	}
	if err != nil {
		return nil, fmt.Errorf("create nodes under %s: %w", s.root, err)
	}
	return replies[len(creates):], nil
}

// resume continues with the contender of an earlier call, whose node may or may not exist.
func (a *acquisition) resume(ctx context.Context) (*window, error) {
	c := a.contender
	if c.session != a.session {
		return nil, a.dequeued() // its session has expired
	}
	select {
	case <-c.created:
	case <-ctx.Done():
		return nil, netcall.Classify(ctx.Err())
	}
	own, w := a.contenders.progress(c)
	if w != nil && a.request.Wait {
		return w, nil // the watch will report whatever has been deleted since
	}
	if err := a.confirmExists(ctx, c.dir); err != nil {
		return nil, err
	}
	q, err := a.reread(ctx)
	if err != nil {
		return nil, err
	}
	q = q.through(c.prefix)
	if q != nil && own.path == "" {
		if err := a.learnToken(ctx, q[len(q)-1].path); err != nil {
			return nil, err
		}
	}
	return a.locate(ctx, q)
}

// learnToken reads the contender's node, because the reply to its creation was lost.
func (a *acquisition) learnToken(ctx context.Context, path string) error {
	own, err := a.readOwn(ctx, path)
	if err != nil {
		return err
	}
	a.contenders.setNode(a.contender, node{path: path, token: own.Token})
	return nil
}

// readOwn reads the contender's node, which is at path.
func (a *acquisition) readOwn(ctx context.Context, path string) (driver.Contender, error) {
	replies, err := a.do(ctx, a.session, zk.GetData(path))
	if err != nil {
		return driver.Contender{}, err
	}
	own, err := parseNode(&replies[0])
	if errors.Is(err, zk.ErrNoNode) {
		return own, a.dequeued()
	}
	return own, err
}

// confirmExists has a quorum confirm the session and the existence of path, the contender's node or its directory.
func (a *acquisition) confirmExists(ctx context.Context, path string) error {
	err := a.admit(ctx, a.session, func(ctx context.Context) error {
		sent := driver.Now()
		replies, err := a.session.Do(ctx, zk.Check(path))
		if err != nil {
			return err
		}
		if err := replies[0].WriteErr(); err != nil {
			return err
		}
		a.session.confirm(sent)
		return nil
	})
	if errors.Is(err, zk.ErrNoNode) {
		return a.dequeued()
	}
	return err
}

// reread reads the queue without a barrier. A lagging server may show a blocker that has already left, and then the
// next watch fires.
func (a *acquisition) reread(ctx context.Context) (queue, error) {
	replies, err := a.do(ctx, a.session, zk.GetChildren(a.contender.dir))
	if err != nil {
		return nil, err
	}
	return a.parseListing(a.contender.dir, &replies[0])
}

// dequeued gives up the contender, whose node is missing, and returns errDequeued. If a delayed request creates the
// node after all, the sweeper deletes it.
func (a *acquisition) dequeued() error {
	a.contenders.forget(a.contender)
	return errDequeued
}

// locate finds the contender in the lock's queue.
func (a *acquisition) locate(ctx context.Context, q queue) (*window, error) {
	q = q.through(a.contender.prefix)
	switch {
	case q == nil:
		return nil, a.dequeued()
	case q[len(q)-1].sequence > a.maxSequence:
		return nil, a.resetSequence(ctx)
	case q.lastHolds():
		return nil, nil
	}
	w := q.window()
	a.contenders.setWindow(a.contender, w)
	if a.request.Wait && a.held == nil {
		a.held = driver.ErrHeld
	}
	return w, nil
}

// resetSequence handles a directory whose 31-bit sequence counter is exhausted and no longer orders new nodes. New
// contenders stay out until the queue is empty, and then delete the directory to reset the counter.
func (a *acquisition) resetSequence(ctx context.Context) error {
	if err := a.leave(ctx); err != nil {
		return err
	}
	dir := a.contender.dir
	// No contender can reach the front to delete a marker any more, so that goes with the directory.
	withMarker := zk.Transaction(zk.Delete(markerPath(dir)), zk.Delete(dir))
	if _, err := a.do(ctx, a.session, zk.Delete(dir), withMarker); err != nil {
		return err
	}
	return fmt.Errorf("%w: zookeeper: draining %s to reset its sequence counter", driver.ErrRefused, dir)
}

// withdraw removes a contender that does not want to wait for the node at first, and returns ErrHeld.
func (a *acquisition) withdraw(ctx context.Context, first string) error {
	if err := a.leave(ctx); err != nil {
		return err
	}
	return a.describeHolder(ctx, a.holderPath(first))
}

// leave deletes the node of a contender that has not been granted the lock.
func (a *acquisition) leave(ctx context.Context) error {
	if !a.contenders.retireWaiter(a.contender) {
		return errDequeued
	}
	err := a.remove(ctx, a.contender, false)
	if errors.Is(err, driver.ErrLost) {
		return nil
	}
	return err
}

// wait watches a window until the lock is granted, the window is out of date, or the watch has to be replaced.
func (a *acquisition) wait(ctx context.Context, w *window) (*window, error) {
	watch, err := a.startWatch(ctx, w)
	if err != nil {
		return nil, err
	}
	defer watch.Close()
	watchCtx, cancel := context.WithTimeout(ctx, zk.WatchLifetime)
	defer cancel()

	own := w.entries[len(w.entries)-1].path
	remaining := w.entries
	released := false
	for {
		deletions, settled := watch.Next(watchCtx)
		if len(deletions) == 0 {
			return w, nil // the next watch fails if ctx is done or no server is reachable
		}
		for _, d := range deletions {
			if d.Path == own {
				return nil, a.dequeued()
			}
			remaining = remaining.without(d.Path)
			released = released || d.Marked
		}
		switch w.judge(remaining, released) {
		case granted:
			return nil, a.verifyGrant(ctx, own, settled, released)
		case mustReread:
			q, err := a.reread(ctx)
			if err != nil {
				return nil, err
			}
			return a.locate(ctx, q)
		case blocked:
		}
	}
}

// startWatch watches the nodes of a window. The same round trip reads the holder's label.
func (a *acquisition) startWatch(ctx context.Context, w *window) (*zk.Watch, error) {
	var watch *zk.Watch
	var replies []zk.Reply
	err := a.admit(ctx, a.session, func(ctx context.Context) (err error) {
		watch, replies, err = a.session.Watch(ctx, w.entries.paths(), zk.GetData(w.first))
		return err
	})
	if err != nil {
		return nil, err
	}
	if errors.Is(replies[0].Err, driver.ErrDenied) { // the server would withhold the events, too
		watch.Close()
		return nil, replies[0].Err
	}
	a.held = heldError(&replies[0])
	return watch, nil
}

// verifyGrant checks whatever the events that unblocked the node at path leave in doubt. Usually that is nothing.
func (a *acquisition) verifyGrant(ctx context.Context, path string, settled, released bool) error {
	// The sweeper confirms the session more often than this, unless the process was paused or cut off. The events may
	// then be out of date.
	if age := driver.Now().Sub(a.session.validFrom()); age >= a.ttl/3 {
		if err := a.confirmExists(ctx, path); err != nil {
			return err
		}
		settled = true
	}
	// A release shows that there is no marker. After any other deletion, one may have appeared since the queue was read.
	if settled && released {
		return nil
	}
	replies, err := a.do(ctx, a.session, zk.GetAll(path, markerPath(a.contender.dir)))
	if err != nil {
		return err
	}
	nodes := replies[0].Split(2)
	if errors.Is(nodes[0].Err, zk.ErrNoNode) {
		return a.dequeued()
	}
	a.sawMarker = !errors.Is(nodes[1].Err, zk.ErrNoNode)
	return nodes[0].Err
}
