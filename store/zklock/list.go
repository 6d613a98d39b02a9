package zklock

import (
	"context"
	"errors"
	"iter"
	"net/url"
	"slices"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// pageSize is the number of requests that a bulk operation sends at once.
const pageSize = 250

// mapOps returns one request for each path.
func mapOps(paths []string, op func(path string) zk.Op) []zk.Op {
	ops := make([]zk.Op, len(paths))
	for i, path := range paths {
		ops[i] = op(path)
	}
	return ops
}

// readAll sends one request for each path, a page at a time, and returns the replies.
func (s *store) readAll(ctx context.Context, sess *session, paths []string, op func(string) zk.Op) ([]zk.Reply, error) {
	var all []zk.Reply
	for page := range slices.Chunk(paths, pageSize) {
		replies, err := s.do(ctx, sess, mapOps(page, op)...)
		if err != nil {
			return nil, err
		}
		all = append(all, replies...)
	}
	return all, nil
}

// List implements [driver.Store]. Ages compare the leader's clock with this client's.
func (s *store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		sess := s.currentSession()
		if err := s.list(ctx, sess, prefix, exact, yield); err != nil {
			sess.noteDenial(err)
			yield(driver.LockInfo{Name: prefix}, err)
		}
	}
}

func (s *store) list(
	ctx context.Context, sess *session, prefix string, exact bool, yield func(driver.LockInfo, error) bool,
) error {
	names := []string{prefix}
	if !exact {
		var err error
		names, err = s.lockNames(ctx, sess, prefix)
		if err != nil {
			return err
		}
	}
	for page := range slices.Chunk(names, pageSize) {
		states, err := s.readLocks(ctx, sess, page...)
		if err != nil {
			return err
		}
		for i, name := range page {
			lock := states[i].describe(name)
			if len(lock.Holders) == 0 {
				continue
			}
			if !yield(lock, nil) {
				return nil
			}
		}
	}
	return nil
}

// lockNames returns the sorted names that begin with prefix and have a directory, which may be empty.
func (s *store) lockNames(ctx context.Context, sess *session, prefix string) ([]string, error) {
	replies, err := s.do(ctx, sess, zk.Barrier(), zk.GetChildren(s.root))
	if err != nil || errors.Is(replies[1].Err, zk.ErrNoNode) {
		return nil, err
	}
	dirs, err := replies[1].List()
	if err != nil {
		return nil, err
	}
	wantedHead := nodeName(prefix)
	wantedHead = wantedHead[:min(len(wantedHead), dirHeadLen)]
	var names, shortened []string
	for _, dir := range dirs {
		if !strings.HasPrefix(dir, wantedHead) {
			continue
		}
		if strings.Contains(dir, hashMark) {
			shortened = append(shortened, s.root+"/"+dir)
		} else if name, err := url.PathUnescape(dir); err == nil {
			names = append(names, name)
		}
	}
	replies, err = s.readAll(ctx, sess, shortened, zk.GetData)
	if err != nil {
		return nil, err
	}
	for i, reply := range replies {
		name, _, err := reply.Node()
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return nil, err
		}
		if s.dir(name) == shortened[i] { // otherwise the directory has gone, or Holdfast did not create it
			names = append(names, name)
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) })
	slices.Sort(names)
	return names, nil
}

// A lockState is everything that a lock's nodes say about it.
type lockState struct {
	records []record // in arrival order
	marker  *marker  // nil if there is none
}

// A record is everything that a node says about its contender.
type record struct {
	driver.Contender
	path string
}

// describe returns the holders and waiters of the lock, which has the given name.
func (l lockState) describe(name string) driver.LockInfo {
	contenders := make([]driver.Contender, 0, len(l.records)+1)
	// A marker stands in for its holder from the end of that node until the end of the minimum.
	if m := l.marker; m != nil && m.ExpiresIn > 0 && !m.belongsToAny(l.records) {
		contenders = append(contenders, m.Contender)
	}
	for _, r := range l.records {
		contenders = append(contenders, r.Contender)
	}
	n := driver.CountHolders(contenders, func(c driver.Contender) int { return c.Limit })
	return driver.LockInfo{Name: name, Holders: contenders[:n:n], Waiters: contenders[n:]}
}

// readLocks returns the state of each of up to pageSize locks. It takes one round trip to list their nodes, and one to
// read each page of those. The requests are pipelined rather than combined, so jute.maxbuffer applies to each alone.
func (s *store) readLocks(ctx context.Context, sess *session, names ...string) ([]lockState, error) {
	ops := []zk.Op{zk.Barrier()}
	for _, name := range names {
		ops = append(ops, zk.GetChildren(s.dir(name)))
	}
	replies, err := s.do(ctx, sess, ops...)
	if err != nil {
		return nil, err
	}
	children := replies[1:]

	queues := make([]queue, len(names))
	var paths []string
	for i, name := range names {
		dir := s.dir(name)
		queues[i], err = parseQueue(dir, &children[i])
		if err != nil {
			return nil, err
		}
		paths = append(paths, queues[i].paths()...)
		if listsMarker(&children[i]) {
			paths = append(paths, markerPath(dir))
		}
	}
	nodes, err := s.readNodes(ctx, sess, paths)
	if err != nil {
		return nil, err
	}

	states := make([]lockState, len(names))
	for i, name := range names {
		states[i], err = parseLock(s.dir(name), queues[i], nodes)
		if err != nil {
			return nil, err
		}
	}
	return states, nil
}

// readNodes returns the replies to GetData by path, omitting the nodes that have been deleted in the meantime.
func (s *store) readNodes(ctx context.Context, sess *session, paths []string) (map[string]*zk.Reply, error) {
	replies, err := s.readAll(ctx, sess, paths, zk.GetData)
	if err != nil {
		return nil, err
	}
	nodes := make(map[string]*zk.Reply, len(paths))
	for i, path := range paths {
		if !errors.Is(replies[i].Err, zk.ErrNoNode) {
			nodes[path] = &replies[i]
		}
	}
	return nodes, nil
}

// parseLock decodes those of the nodes that belong to the lock in dir, whose queue is q.
func parseLock(dir string, q queue, nodes map[string]*zk.Reply) (lockState, error) {
	var state lockState
	for _, e := range q {
		node := nodes[e.path]
		if node == nil {
			continue
		}
		contender, err := parseNode(node)
		if err != nil {
			return lockState{}, err
		}
		contender.Limit = e.limit
		state.records = append(state.records, record{contender, e.path})
	}
	var err error
	if node := nodes[markerPath(dir)]; node != nil {
		state.marker, err = parseMarker(node)
	}
	return state, err
}
