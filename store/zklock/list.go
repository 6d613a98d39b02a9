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
		ops := []zk.Op{zk.Barrier()}
		for _, name := range page {
			ops = append(ops, zk.GetChildren(s.dir(name)))
		}
		replies, err := s.do(ctx, sess, ops...)
		if err != nil {
			return err
		}
		for i, name := range page {
			lock, err := s.describeLock(ctx, sess, name, &replies[i+1])
			if err != nil {
				return err
			}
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

// describeLock fetches the nodes listed in a reply to GetChildren.
func (s *store) describeLock(
	ctx context.Context, sess *session, name string, reply *zk.Reply,
) (driver.LockInfo, error) {
	records, m, err := s.readLock(ctx, sess, s.dir(name), reply)
	if err != nil {
		return driver.LockInfo{}, err
	}
	contenders := make([]driver.Contender, 0, len(records)+1)
	// A marker stands in for its holder from the end of that node until the end of the minimum.
	if m != nil && m.ExpiresIn > 0 && !m.belongsToAny(records) {
		contenders = append(contenders, m.Contender)
	}
	for _, r := range records {
		contenders = append(contenders, r.Contender)
	}
	n := driver.CountHolders(contenders, func(c driver.Contender) int { return c.Limit })
	return driver.LockInfo{Name: name, Holders: contenders[:n:n], Waiters: contenders[n:]}, nil
}

// readLock fetches the nodes listed in a reply to GetChildren for dir: the queue, and the marker or nil.
func (s *store) readLock(
	ctx context.Context, sess *session, dir string, children *zk.Reply,
) ([]record, *marker, error) {
	q, err := parseQueue(dir, children)
	if err != nil {
		return nil, nil, err
	}
	records, err := s.readRecords(ctx, sess, q)
	if err != nil || !listsMarker(children) {
		return records, nil, err
	}
	replies, err := s.do(ctx, sess, zk.GetData(markerPath(dir)))
	if err != nil {
		return nil, nil, err
	}
	m, err := parseMarker(&replies[0])
	if errors.Is(err, zk.ErrNoNode) {
		return records, nil, nil
	}
	return records, m, err
}

// A record is everything that a node says about its contender.
type record struct {
	driver.Contender
	path string
}

// readRecords fetches the nodes of q, omitting those that have been deleted in the meantime.
func (s *store) readRecords(ctx context.Context, sess *session, q queue) ([]record, error) {
	replies, err := s.readAll(ctx, sess, q.paths(), zk.GetData)
	if err != nil {
		return nil, err
	}
	var records []record
	for i, e := range q {
		contender, err := parseNode(&replies[i])
		if errors.Is(err, zk.ErrNoNode) {
			continue
		}
		if err != nil {
			return nil, err
		}
		contender.Limit = e.limit
		records = append(records, record{contender, e.path})
	}
	return records, nil
}
