package zklock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// errDequeued means that a contender was released, forcibly or by a concurrent call, while it was in the queue.
var errDequeued = fmt.Errorf("%w: zookeeper: the queue entry was removed", driver.ErrUnavailable)

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if err := s.checkRequest(r); err != nil {
		return nil, err
	}
	for {
		h, err := s.contend(ctx, r)
		if ctx.Err() != nil || !errors.Is(err, errDequeued) && !errors.Is(err, zk.ErrExpired) {
			return h, err
		}
	}
}

// contend joins the queue and, with r.Wait, stays in it until the lock is granted or the entry is lost.
func (s *Store) contend(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	dir := s.dir(r.Name)
	if !r.Wait && !s.contenders.isRetry(r) {
		if err := s.checkFree(ctx, dir, r); err != nil {
			return nil, err
		}
	}
	c := s.contenders.register(dir, r)
	own, q, err := s.enqueue(ctx, dir, c)
	for err == nil {
		position := q.index(own.path)
		if position < 0 {
			return nil, errDequeued
		}
		if q[position].sequence > s.maxSequence {
			return nil, resetSequence(ctx, dir, own)
		}
		if q.holds(position) {
			if !s.contenders.recordGrant(c, own) {
				return nil, errDequeued
			}
			return &driver.Hold{Request: *r, Token: own.token, ValidFrom: own.validFrom}, nil
		}
		var held error = driver.HeldError(q[0].label)
		if !r.Wait {
			return nil, cmp.Or(s.withdraw(ctx, c, own), held)
		}
		q, err = s.awaitChange(ctx, dir, own, q[:position+1])
		if ctx.Err() != nil {
			return nil, held
		}
	}
	return nil, err
}

// checkFree returns ErrHeld if r would have to wait. Reading first means that most failed attempts create no node and
// do not block each other.
func (s *Store) checkFree(ctx context.Context, dir string, r *driver.Request) error {
	q, err := readQueue(ctx, s.currentSession(), dir)
	if err != nil {
		return err
	}
	if q = append(q, entry{limit: r.Limit}); !q.holds(len(q) - 1) {
		return driver.HeldError(q[0].label)
	}
	return nil
}

// resetSequence handles a directory whose 31-bit sequence counter is exhausted and no longer orders new nodes. New
// contenders stay out until the queue is empty, and then delete the directory to reset the counter.
func resetSequence(ctx context.Context, dir string, own *node) error {
	if _, err := own.session.Do(ctx, zk.Delete(own.path), zk.Delete(dir)); err != nil {
		return err
	}
	return fmt.Errorf("%w: zookeeper: draining %s to reset its sequence counter", driver.ErrUnavailable, dir)
}

// withdraw removes a contender that does not want to wait.
func (s *Store) withdraw(ctx context.Context, c *contender, own *node) error {
	if !s.contenders.retireWaiter(c, own) {
		return errDequeued
	}
	if err := s.finishRelease(c, deleteNode(ctx, own.session, zk.Delete(own.path))); !errors.Is(err, driver.ErrLost) {
		return err
	}
	return nil
}

// awaitChange blocks until own, the last entry in q, may hold the lock or is due for a refresh. It returns the new
// queue, which it reads from the server unless a single deletion proves that own holds the lock.
func (s *Store) awaitChange(ctx context.Context, dir string, own *node, q queue) (queue, error) {
	refreshAt := own.validFrom.Add(min(s.ttl, driver.DefaultTTL) / 3)
	watchCtx, cancel := context.WithTimeout(ctx, refreshAt.Sub(driver.Now()))
	deletion, ok := own.session.Watch(watchCtx, own.path, q.blockers(len(q)-1))
	cancel()
	if driver.Now() >= refreshAt { // even after a deletion, which is out of date if the process was paused
		return refresh(ctx, dir, own)
	}
	if ok {
		if q = q.remove(deletion); q.holds(len(q) - 1) {
			return q, nil
		}
	}
	// No barrier is needed. A stale list may show a blocker that has already left, and then the next watch fires.
	replies, err := own.session.Do(ctx, zk.GetChildren(dir))
	if err != nil {
		return nil, err
	}
	return parseQueue(dir, &replies[0])
}

// refresh has a quorum confirm a waiter's node, so that its grant will not need an immediate renewal. It returns the
// current queue.
func refresh(ctx context.Context, dir string, own *node) (queue, error) {
	start := driver.Now()
	replies, err := own.session.Do(ctx, zk.Check(own.path), zk.GetChildren(dir))
	if err != nil {
		return nil, err
	}
	if err := replies[0].WriteErr(); errors.Is(err, zk.ErrNoNode) {
		return nil, errDequeued
	} else if err != nil {
		return nil, err
	}
	own.validFrom = start
	return parseQueue(dir, &replies[1])
}

// enqueue adds c to the queue, or finds the entry from an earlier attempt. It returns c's node and the queue.
func (s *Store) enqueue(ctx context.Context, dir string, c *contender) (*node, queue, error) {
	own := &node{session: s.currentSession(), validFrom: driver.Now()}
	ops := []zk.Op{zk.Create(c.prefix, []byte(s.ttl.String()), s.acl, zk.EphemeralSequential), zk.GetChildren(dir)}
	replies, err := own.session.Do(ctx, ops...)
	// The servers may delete an empty directory at any time, so this can take more than one attempt.
	for err == nil && errors.Is(replies[0].Err, zk.ErrNoNode) {
		replies, err = s.createDir(ctx, own.session, dir, ops...)
	}
	if err != nil {
		return nil, nil, err
	}
	own.token = uint64(replies[0].Zxid)
	if own.path, err = replies[0].Path(); err != nil {
		return nil, nil, err
	}
	q, err := parseQueue(dir, &replies[1])
	if err != nil {
		return nil, nil, err
	}
	q, err = deduplicate(ctx, q, c.prefix, own)
	return own, q, err
}

// createDir creates dir and any missing ancestors, runs ops in the same round trip, and returns their replies.
func (s *Store) createDir(ctx context.Context, session *zk.Session, dir string, ops ...zk.Op) ([]zk.Reply, error) {
	var creates []zk.Op
	for i := 1; i < len(dir); i++ {
		if dir[i] == '/' {
			creates = append(creates, zk.Create(dir[:i], nil, s.acl, zk.Persistent))
		}
	}
	creates = append(creates, zk.Create(dir, nil, s.acl, zk.Container))
	replies, err := session.Do(ctx, append(creates, ops...)...)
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

// deduplicate handles a retry, which leaves a contender with several nodes. It points own at the oldest one in the
// current session, deletes the others, and returns the remaining queue.
func deduplicate(ctx context.Context, q queue, prefix string, own *node) (queue, error) {
	var deletes []zk.Op
	isDuplicate := func(e entry) bool { return strings.HasPrefix(e.path, prefix) && e.path != own.path }
	for _, e := range q {
		if !isDuplicate(e) {
			continue
		}
		stat, err := statNode(ctx, own.session, e.path)
		if err != nil {
			return nil, err
		}
		if stat.Owner == own.session.ID() && uint64(stat.Czxid) < own.token {
			own.path, own.token = e.path, uint64(stat.Czxid) // the newer node comes later in q
		} else {
			deletes = append(deletes, zk.Delete(e.path))
		}
	}
	if deletes == nil {
		return q, nil
	}
	_, err := own.session.Do(ctx, deletes...)
	return slices.DeleteFunc(q, isDuplicate), err
}
