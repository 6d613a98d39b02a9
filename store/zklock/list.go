package zklock

import (
	"context"
	"errors"
	"iter"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// pageSize is the number of requests that a bulk operation sends at once.
const pageSize = 500

// List implements [driver.Store]. Ages compare the leader's clock with this client's.
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		if err := s.list(ctx, prefix, exact, yield); err != nil {
			yield(driver.LockInfo{Name: prefix}, err)
		}
	}
}

func (s *Store) list(ctx context.Context, prefix string, exact bool, yield func(driver.LockInfo, error) bool) error {
	session, names := s.currentSession(), []string{prefix}
	if !exact {
		var err error
		if names, err = s.lockNames(ctx, session, prefix); err != nil {
			return err
		}
	}
	for page := range slices.Chunk(names, pageSize) {
		ops := []zk.Op{zk.Barrier()}
		for _, name := range page {
			ops = append(ops, zk.GetChildren(s.dir(name)))
		}
		replies, err := session.Do(ctx, ops...)
		if err != nil {
			return err
		}
		for i, name := range page {
			contenders, err := readContenders(ctx, session, s.dir(name), &replies[i+1])
			if err != nil {
				return err
			}
			n := driver.CountHolders(contenders, func(c driver.Contender) int { return c.Limit })
			if n > 0 && !yield(driver.LockInfo{Name: name, Holders: contenders[:n:n], Waiters: contenders[n:]}, nil) {
				return nil
			}
		}
	}
	return nil
}

// lockNames returns the sorted names that begin with prefix and have a directory, which may be empty.
func (s *Store) lockNames(ctx context.Context, session *zk.Session, prefix string) (names []string, err error) {
	replies, err := session.Do(ctx, zk.Barrier(), zk.GetChildren(s.root))
	if err != nil || errors.Is(replies[1].Err, zk.ErrNoNode) {
		return nil, err
	}
	dirs, err := replies[1].List()
	for _, dir := range dirs {
		if name, err := url.PathUnescape(dir); err == nil && strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, err
}

// readContenders fetches the nodes listed in a reply to GetChildren, in queue order.
func readContenders(ctx context.Context, session *zk.Session, dir string, reply *zk.Reply) ([]driver.Contender, error) {
	q, err := parseQueue(dir, reply)
	if err != nil || len(q) == 0 {
		return nil, err
	}
	ops := make([]zk.Op, len(q))
	for i, e := range q {
		ops[i] = zk.GetData(e.path)
	}
	replies, err := session.Do(ctx, ops...)
	if err != nil {
		return nil, err
	}
	var contenders []driver.Contender
	for i, e := range q {
		data, stat, err := replies[i].Node()
		if errors.Is(err, zk.ErrNoNode) {
			continue // released in the meantime
		} else if err != nil {
			return nil, err
		}
		ttl, _ := time.ParseDuration(data)
		contenders = append(contenders, driver.Contender{
			Label: e.label, Owner: e.owner, Limit: e.limit, Token: uint64(stat.Czxid),
			Age: max(0, time.Since(time.UnixMilli(stat.Ctime))), TTL: ttl,
		})
	}
	return contenders, nil
}
