// Package zklock stores locks in ZooKeeper 3.6 or later.
//
// It follows the lock recipe in ZooKeeper's "Recipes and Solutions": each contender creates an ephemeral sequential
// node under the lock's directory, and the oldest nodes hold the lock. The ID of the transaction that created a node
// (its zxid) is the fencing token. All locks of a client share one session, and therefore one TTL.
//
// See docs/stores/zookeeper.md for guarantees, server settings and the restore procedure.
package zklock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

var errSessionBound = fmt.Errorf("%w: a ZooKeeper lock cannot outlive its client's session", driver.ErrUnsupported)

// Store is a [driver.Store] backed by a ZooKeeper ensemble. Create one with [OpenStore].
type Store struct {
	config      zk.Config
	root        string
	acl         zk.ACL
	ttl         time.Duration
	maxSequence uint32 // see resetSequence
	contenders  contenderTable

	sweepNeeded chan struct{}
	stopSweeps  context.CancelFunc
	wg          sync.WaitGroup

	mu      sync.Mutex
	session *zk.Session
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info {
	return driver.Info{
		Name: "zookeeper", Class: driver.ClassA, MinTTL: s.ttl, MaxTTL: s.ttl, MaxRenewBatch: 100_000,
		Shared: true, Semaphores: true, Fair: true, Fencing: true, List: true, Break: true,
	}
}

// currentSession returns the client's session, replacing it first if it has expired.
func (s *Store) currentSession() *zk.Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.session.Expired() {
		s.session.Disconnect()
		s.session = zk.Open(s.config)
	}
	return s.session
}

// checkRequest rejects a request that the client's session cannot honor.
func (s *Store) checkRequest(r *driver.Request) error {
	if r.Detached {
		return errSessionBound
	}
	info := s.Info()
	return info.CheckTTL(r.TTL)
}

// Renew implements [driver.Store]. One round trip confirms any number of holds.
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	session := s.currentSession()
	exists, err := s.confirmNodes(ctx, session)
	errs := make([]error, len(holds))
	for i, h := range holds {
		if errs[i] = s.checkRequest(&h.Request); errs[i] != nil {
			continue
		}
		switch n := s.contenders.grantOf(h); {
		case n == nil || n.session.Expired():
			errs[i] = driver.ErrLost
		case err != nil:
			errs[i] = err
		case !exists[n.path]:
			errs[i] = driver.ErrLost
		}
	}
	return errs
}

// confirmNodes has a quorum confirm that the session is alive, and returns the paths of its nodes. A read alone, even
// after a sync, could be served by a leader that has been replaced.
func (s *Store) confirmNodes(ctx context.Context, session *zk.Session) (map[string]bool, error) {
	replies, err := session.Do(ctx, zk.Check(s.root), zk.GetEphemerals(s.root+"/"))
	if err != nil {
		return nil, err
	}
	if err := replies[0].WriteErr(); errors.Is(err, zk.ErrNoNode) {
		return map[string]bool{}, nil // the root was deleted, and every lock with it
	} else if err != nil {
		return nil, err
	}
	paths, err := replies[1].List()
	exists := make(map[string]bool, len(paths))
	for _, path := range paths {
		exists[path] = true
	}
	return exists, err
}

// Release implements [driver.Store]. If it fails, the store deletes the client's node in the background.
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if delay > 0 {
		return errSessionBound
	}
	c := s.contenders.retire(h)
	switch {
	case c == nil:
		return s.deleteByOwner(ctx, h)
	case c.grant == nil || h.Token == 0:
		return s.finishRelease(c, s.deleteByOwner(ctx, h))
	default:
		// The mark tells the next waiter that the node held the lock, so no other deletion may use it.
		return s.finishRelease(c, deleteNode(ctx, c.grant.session, zk.MarkAndDelete(c.grant.path)))
	}
}

// Break implements [driver.Store].
func (s *Store) Break(ctx context.Context, r *driver.BreakRequest) error {
	return s.Release(ctx, r.Hold(), 0)
}

// finishRelease leaves any remaining nodes of a retired contender to the sweeper. It takes and returns the result of
// the attempt to delete them.
func (s *Store) finishRelease(c *contender, err error) error {
	s.contenders.forget(c)
	if errors.Is(err, driver.ErrUnavailable) {
		select {
		case s.sweepNeeded <- struct{}{}:
		default:
		}
	}
	return err
}

// deleteByOwner searches the queue for nodes that match h's owner and token, and deletes them.
func (s *Store) deleteByOwner(ctx context.Context, h *driver.Hold) error {
	session := s.currentSession()
	q, err := readQueue(ctx, session, s.dir(h.Name))
	if err != nil {
		return err
	}
	result := driver.ErrLost
	for _, e := range q {
		if e.owner != h.Owner {
			continue
		}
		if h.Token != 0 {
			stat, err := statNode(ctx, session, e.path)
			if err != nil {
				return err
			}
			if uint64(stat.Czxid) != h.Token {
				continue
			}
		}
		if err := deleteNode(ctx, session, zk.Delete(e.path)); err == nil {
			result = nil
		} else if !errors.Is(err, driver.ErrLost) {
			return err
		}
	}
	return result
}

// statNode returns a node's metadata, or the zero Stat if the node does not exist.
func statNode(ctx context.Context, session *zk.Session, path string) (zk.Stat, error) {
	replies, err := session.Do(ctx, zk.GetData(path))
	if err != nil || errors.Is(replies[0].Err, zk.ErrNoNode) {
		return zk.Stat{}, err
	}
	_, stat, err := replies[0].Node()
	return stat, err
}

// deleteNode sends op, which deletes a node. It returns ErrLost if the node or the session no longer exists.
func deleteNode(ctx context.Context, session *zk.Session, op zk.Op) error {
	replies, err := session.Do(ctx, op)
	if err == nil {
		err = replies[0].WriteErr()
	}
	if errors.Is(err, zk.ErrNoNode) || errors.Is(err, zk.ErrExpired) {
		return driver.ErrLost
	}
	return err
}

// sweepLoop sweeps after a failed release, and periodically in case a delayed request has created a node.
func (s *Store) sweepLoop(ctx context.Context) {
	ticker := time.NewTicker(min(s.ttl, driver.DefaultTTL) / 3)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-s.sweepNeeded:
		case <-ctx.Done():
			return
		}
		for errors.Is(s.sweep(ctx), driver.ErrUnavailable) {
			if !driver.SleepJitter(ctx, 200*time.Millisecond) {
				return
			}
		}
	}
}

// sweep deletes the session's nodes that belong to no contender. They would otherwise block their locks for as long
// as the session lives.
func (s *Store) sweep(ctx context.Context) error {
	session := s.currentSession()
	replies, err := session.Do(ctx, zk.GetEphemerals(s.root+"/"))
	if err != nil {
		return err
	}
	paths, err := replies[0].List()
	if err != nil {
		return err
	}
	for orphans := range slices.Chunk(slices.DeleteFunc(paths, s.contenders.owns), pageSize) {
		ops := make([]zk.Op, len(orphans))
		for i, path := range orphans {
			ops[i] = zk.Delete(path)
		}
		if _, err := session.Do(ctx, ops...); err != nil {
			return err
		}
	}
	return nil
}

// Close implements [driver.Store]. It closes the session if all holds have been released, and otherwise leaves it to
// expire. It blocks for at most a second.
func (s *Store) Close() error {
	s.stopSweeps()
	s.wg.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.contenders.anyGranted() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_, _ = s.session.Do(ctx, zk.CloseSession()) // on failure, the session expires
	}
	s.session.Disconnect()
	return nil
}
