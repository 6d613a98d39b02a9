// Package zklock keeps locks in ZooKeeper 3.6 or later.
//
// A party of a name is an ephemeral sequential node below it, in the one session of each client: holders are the
// oldest nodes, and the transaction that made a node is its token. The page docs/stores/zookeeper.md has the form,
// URLs and limits.
package zklock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// Store is a lock store on an ensemble of ZooKeeper.
type Store struct {
	config zk.Config
	root   string // "" is ZooKeeper's own
	acl    zk.ACL

	mu      sync.Mutex
	session *zk.Session
	ttl     time.Duration  // that the session was made for
	old     sync.WaitGroup // sessions that are being closed
}

// node is a place in the queue of a name.
type node struct {
	session *zk.Session
	path    string
	token   uint64
	since   driver.Instant // before the request that made it
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info {
	return driver.Info{
		Name: "zookeeper", Class: driver.ClassA, MaxRenewBatch: 100_000, MinTTL: time.Second,
		Shared: true, Semaphores: true, Fair: true, Fencing: true, List: true, Break: true,
	}
}

// timeout is that of a session. The servers keep it for a third longer than a hold is trusted, since the one that
// leads them hears that a client lives later than the one that the client asked.
func timeout(ttl time.Duration) time.Duration { return (ttl + ttl/3).Truncate(time.Millisecond) }

// live gives the session of this client, or a new one if that has ended or was made for another TTL. A ttl of 0 is
// any.
func (s *Store) live(ttl time.Duration) *zk.Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	ttl = cmp.Or(ttl, s.ttl)
	if s.session.Over() || ttl != s.ttl {
		s.old.Go(s.session.Close)
		s.config.Timeout = timeout(ttl)
		s.session, s.ttl = zk.Open(s.config), ttl
	}
	return s.session
}

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	var held error
	own, l, err := s.join(ctx, r)
	for {
		switch {
		case err != nil && ctx.Err() != nil:
			return nil, cmp.Or(held, err)
		case err != nil && !errors.Is(err, zk.ErrOver):
			return nil, err
		}
		i := slices.IndexFunc(l, func(p party) bool { return p.path == own.path })
		if i < 0 { // the session has ended, or somebody freed our place
			own, l, err = s.join(ctx, r)
			continue
		}
		before := l.before(i)
		if len(before) == 0 {
			return &driver.Hold{Request: *r, Token: own.token, ValidFrom: own.since, State: own}, nil
		}
		held = driver.HeldError(l[0].label)
		if !r.Wait {
			if err = remove(ctx, own.session, own.path); err != nil && !errors.Is(err, driver.ErrLost) {
				return nil, err
			}
			return nil, held
		}
		l, err = s.await(ctx, r, own, before)
	}
}

// await returns the line when one of the nodes is gone, and now and then, to see whether ours is there.
func (s *Store) await(ctx context.Context, r *driver.Request, own *node, before []string) (line, error) {
	short, cancel := context.WithTimeout(ctx, r.TTL/3)
	own.session.Await(short, before...)
	cancel()
	// What this server has not heard of yet can only be that others before us have gone, and then the next watch ends.
	replies, err := own.session.Do(ctx, zk.GetChildren(s.dir(r.Name)))
	if err != nil {
		return nil, err
	}
	return parseLine(s.dir(r.Name), &replies[0])
}

// try fails if r would not hold now. So most attempts that are refused write nothing, and do not get in the way of
// each other.
func (s *Store) try(ctx context.Context, r *driver.Request) error {
	session := s.live(r.TTL)
	l, err := readLine(ctx, session, s.dir(r.Name))
	if err != nil || slices.ContainsFunc(l, func(p party) bool { return p.owner == r.Owner }) {
		return err
	}
	if l = append(l, party{limit: cmp.Or(r.Limit, 1)}); len(l.before(len(l)-1)) > 0 {
		return driver.HeldError(l[0].label)
	}
	return nil
}

// join takes a place at the end of the line.
func (s *Store) join(ctx context.Context, r *driver.Request) (*node, line, error) {
	if !r.Wait {
		if err := s.try(ctx, r); err != nil {
			return nil, nil, err
		}
	}
	session, dir, since := s.live(r.TTL), s.dir(r.Name), driver.Now()
	create := zk.Create(dir+"/"+prefix(r), []byte(r.TTL.String()), s.acl, zk.EphemeralSequential)
	ops := []zk.Op{create, zk.GetChildren(dir)}
	replies, err := session.Together(ctx, ops...)
	if err == nil && errors.Is(replies[0].Err, zk.ErrNoNode) { // nobody used the name lately
		parents := s.parents(dir)
		if replies, err = session.Do(ctx, append(parents, ops...)...); err == nil {
			made := replies[len(parents)-1].Err
			replies = replies[len(parents):]
			if errors.Is(made, zk.ErrNodeExists) && replies[0].Err != nil { // the server deleted it in between
				err = fmt.Errorf("%w: %w", driver.ErrUnavailable, replies[0].Err)
			} else if replies[0].Err != nil {
				err = made
			}
		}
	}
	if err != nil {
		return nil, nil, err
	}
	path, err := replies[0].Path()
	if err != nil {
		return nil, nil, err
	}
	if got := session.Timeout(); got < timeout(r.TTL) {
		return nil, nil, fmt.Errorf("%w TTL %v: the servers allow at most %v, by their maxSessionTimeout",
			driver.ErrInvalid, r.TTL, got*3/4)
	}
	l, err := parseLine(dir, &replies[1])
	if err != nil {
		return nil, nil, err
	}
	return s.settle(ctx, r.Owner, l, &node{session, path, uint64(replies[0].Zxid), since})
}

// settle looks for a node that the owner made before, if the answer to that got lost, and keeps the first one.
func (s *Store) settle(ctx context.Context, owner string, l line, own *node) (*node, line, error) {
	i := slices.IndexFunc(l, func(p party) bool { return p.owner == owner && p.path != own.path })
	if i < 0 {
		return own, l, nil
	}
	replies, err := own.session.Do(ctx, zk.GetData(l[i].path))
	if err != nil {
		return nil, nil, err
	}
	extra := l[i].path
	if _, stat, err := replies[0].Node(); err == nil && stat.Owner == own.session.ID() {
		own, extra = &node{own.session, extra, uint64(stat.Czxid), own.since}, own.path
	}
	if _, err = own.session.Do(ctx, zk.Delete(extra)); err != nil {
		return nil, nil, err
	}
	return s.settle(ctx, owner, slices.DeleteFunc(l, func(p party) bool { return p.path == extra }), own)
}

// Renew implements [driver.Store].
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	session := s.live(0)
	alive, err := s.nodes(ctx, session)
	errs := make([]error, len(holds))
	for i, h := range holds {
		n, ok := h.State.(*node)
		switch {
		case !ok:
			errs[i] = driver.ErrUnsupported
		case n.session != session || session.Over():
			errs[i] = driver.ErrLost
		case err != nil:
			errs[i] = err
		case !alive[n.path]:
			errs[i] = driver.ErrLost
		}
	}
	return errs
}

// nodes proves that the session lives, and gives its nodes.
func (s *Store) nodes(ctx context.Context, session *zk.Session) (map[string]bool, error) {
	replies, err := session.Do(ctx, zk.Check(s.top()), zk.GetEphemerals(s.root+"/"))
	if err == nil {
		err = replies[0].Checked()
	}
	if err != nil {
		return nil, err
	}
	paths, err := replies[1].List()
	alive := make(map[string]bool, len(paths))
	for _, path := range paths {
		alive[path] = true
	}
	return alive, err
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if n, ok := h.State.(*node); ok {
		return remove(ctx, n.session, n.path)
	}
	session, dir := s.live(0), s.dir(h.Name)
	l, err := readLine(ctx, session, dir)
	if err != nil {
		return err
	}
	err = driver.ErrLost
	for _, p := range l {
		if p.owner == h.Owner {
			if err = remove(ctx, session, p.path); err != nil {
				break
			}
		}
	}
	return err
}

func remove(ctx context.Context, session *zk.Session, path string) error {
	replies, err := session.Together(ctx, zk.Delete(path))
	if err == nil {
		err = replies[0].Err
	}
	if errors.Is(err, zk.ErrNoNode) || errors.Is(err, zk.ErrOver) {
		return driver.ErrLost
	}
	return err
}

// Close implements [driver.Store].
func (s *Store) Close() error {
	s.session.Close()
	s.old.Wait()
	return nil
}
