package zklock

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// Release implements [driver.Store]. It acts only on this client's requests, and sends nothing for one that never
// reached a server. If it fails, the store deletes the node in the background.
func (s *store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	info := s.Info()
	if err := info.CheckDelay(delay); err != nil {
		return err
	}
	c, granted := s.contenders.retire(h)
	if c == nil {
		return driver.ErrLost
	}
	return s.remove(ctx, c, granted)
}

// remove deletes the node of a retired contender, which may have been granted the lock, and returns ErrLost if there is
// no node. After any other error, the sweeper takes over.
func (s *store) remove(ctx context.Context, c *contender, granted bool) error {
	err := s.deleteNode(ctx, c, granted)
	if errors.Is(err, zk.ErrNoNode) || errors.Is(err, zk.ErrExpired) {
		s.contenders.forget(c)
		return driver.ErrLost
	}
	if err != nil {
		s.contenders.orphan(c)
		select {
		case s.sweepNeeded <- struct{}{}:
		default:
		}
		return err
	}
	s.contenders.forget(c)
	return nil
}

// deleteNode deletes a contender's node, and returns [zk.ErrNoNode] if there is none.
func (s *store) deleteNode(ctx context.Context, c *contender, granted bool) error {
	select {
	case <-c.created:
	case <-ctx.Done():
		return netcall.Classify(ctx.Err())
	}
	own, _ := s.contenders.progress(c)
	path := own.path
	if path == "" {
		var err error
		path, err = s.findNode(ctx, c)
		if err != nil {
			return err
		}
	}
	var ops []zk.Op
	marker := s.contenders.markerOf(path)
	if marker.endsWithNode() {
		ops = append(ops, deleteMarker(path))
	}
	// The mark tells the next waiter that the node held the lock and leaves no marker, so no other deletion may use it.
	if granted && marker != markerKept {
		ops = append(ops, zk.MarkAndDelete(path))
	} else {
		ops = append(ops, zk.Delete(path))
	}
	return s.gate.Release(ctx, func(ctx context.Context) error {
		replies, err := c.session.Do(ctx, ops...)
		if err != nil {
			return err
		}
		return replies[len(replies)-1].WriteErr()
	})
}

// findNode returns the path of a node whose creation was not acknowledged, or [zk.ErrNoNode].
func (s *store) findNode(ctx context.Context, c *contender) (path string, err error) {
	err = s.gate.Release(ctx, func(ctx context.Context) error {
		paths, err := s.confirmNodes(ctx, c.session, c.prefix)
		if err != nil {
			return err
		}
		if len(paths) == 0 {
			return zk.ErrNoNode
		}
		path = paths[0]
		return nil
	})
	return path, err
}

// Break implements [driver.Store]. It reads all of the lock's nodes, because their names do not include the owner.
func (s *store) Break(ctx context.Context, r *driver.BreakRequest) error {
	sess := s.currentSession()
	err := s.deleteByOwner(ctx, sess, r)
	sess.noteDenial(err)
	return err
}

func (s *store) deleteByOwner(ctx context.Context, sess *session, r *driver.BreakRequest) error {
	paths, err := s.findByOwner(ctx, sess, r.Name, r.Owner)
	if err != nil {
		return err
	}
	result := driver.ErrLost
	for _, path := range paths {
		replies, err := s.do(ctx, sess, zk.Delete(path))
		if err != nil {
			return err
		}
		err = replies[0].Err
		if err == nil {
			result = nil
		} else if !errors.Is(err, zk.ErrNoNode) {
			return err
		}
	}
	return result
}

// findByOwner returns the paths of the owner's nodes on a lock, including a marker that one of them has written.
func (s *store) findByOwner(ctx context.Context, sess *session, name, owner string) ([]string, error) {
	states, err := s.readLocks(ctx, sess, name)
	if err != nil {
		return nil, err
	}
	records, m := states[0].records, states[0].marker
	owned := slices.DeleteFunc(records, func(r record) bool { return r.Owner != owner })
	var paths []string
	if m != nil && (m.Owner == owner || m.belongsToAny(owned)) {
		paths = append(paths, markerPath(s.dir(name)))
	}
	for _, r := range owned {
		paths = append(paths, r.path)
	}
	return paths, nil
}

// sweepLoop sweeps after a failed release, and periodically in case a delayed request has created a node. The period
// is short enough that a waiter's grant does not need an immediate renewal.
func (s *store) sweepLoop(ctx context.Context) {
	ticker := time.NewTicker(min(s.ttl, driver.DefaultTTL) / 4)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-s.sweepNeeded:
		case <-ctx.Done():
			return
		}
		for {
			err := s.sweep(ctx)
			// Each sweep lists all of the session's nodes, so pause even after a success.
			if !retry.SleepJitter(ctx, 200*time.Millisecond) {
				return
			}
			if !errors.Is(err, driver.ErrUnavailable) {
				break
			}
		}
	}
}

// sweep deletes the session's nodes that no caller is responsible for. They would otherwise block their locks for as
// long as the session lives. It also confirms the session on behalf of all waiters.
//
// Its requests bypass the gate and its timeout. They are sent one page at a time, and they must succeed on any network
// that is fast enough to keep the session alive.
func (s *store) sweep(ctx context.Context) error {
	// The session is read second, so that each orphan belongs to it or to one that has expired.
	orphans, anyWaiting := s.contenders.survey()
	sess := s.currentSession()
	paths, err := s.listNodes(ctx, sess, len(orphans) > 0 || anyWaiting)
	if err != nil {
		return err
	}
	unused := slices.DeleteFunc(paths, s.contenders.inUse)
	for page := range slices.Chunk(unused, pageSize) {
		var ops []zk.Op
		for _, path := range page {
			if s.contenders.markerOf(path).endsWithNode() {
				ops = append(ops, deleteMarker(path))
			}
			ops = append(ops, zk.Delete(path))
		}
		replies, err := sess.Do(ctx, ops...)
		if err != nil {
			return err
		}
		for _, reply := range replies {
			if reply.Err != nil && !errors.Is(reply.Err, zk.ErrNoNode) {
				sess.noteDenial(reply.Err)
				return reply.Err
			}
		}
	}
	s.contenders.forget(orphans...)
	return nil
}

// listNodes returns the paths of all the session's nodes. Unless confirm is true, it spares the servers a write.
func (s *store) listNodes(ctx context.Context, sess *session, confirm bool) ([]string, error) {
	if confirm {
		return s.confirmNodes(ctx, sess, s.root+"/")
	}
	replies, err := sess.Do(ctx, zk.GetEphemerals(s.root+"/"))
	if err != nil {
		return nil, err
	}
	return replies[0].List()
}

// pruneLoop deletes the directories of locks that this client has stopped using. The servers would collect them too,
// but by default only 10,000 a minute. Deleting a directory as part of the release would cost the next acquire of
// that lock a round trip.
func (s *store) pruneLoop(ctx context.Context) {
	for retry.SleepJitter(ctx, time.Second) {
		for page := range slices.Chunk(s.contenders.takeUnusedDirs(), pageSize) {
			// A directory that is in use again is not deleted. After a failure, the servers collect the rest.
			if _, err := s.do(ctx, s.currentSession(), mapOps(page, zk.Delete)...); err != nil {
				break
			}
		}
	}
}
