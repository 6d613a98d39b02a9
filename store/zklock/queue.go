package zklock

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// top is the parent of all names.
func (s *Store) top() string { return cmp.Or(s.root, "/") }

// dir is the parent of the nodes of a name. It is so long only if the name is.
func (s *Store) dir(name string) string { return s.root + "/" + driver.EscapeName(name, 4096) }

// prefix is the name of a node: OWNER_LIMIT_LABEL_, to which ZooKeeper adds a number.
func prefix(r *driver.Request) string {
	return r.Owner + "_" + strconv.Itoa(cmp.Or(r.Limit, 1)) + "_" + url.PathEscape(r.Label) + "_"
}

// parents makes the nodes above those of a name. Those that exist already stay as they are.
func (s *Store) parents(dir string) (ops []zk.Op) {
	for i := range dir {
		if i > 0 && dir[i] == '/' {
			ops = append(ops, zk.Create(dir[:i], nil, s.acl, zk.Persistent))
		}
	}
	return append(ops, zk.Create(dir, nil, s.acl, zk.Container))
}

// party is a node of a name.
type party struct {
	path, owner, label string
	limit              int
	number             int32
}

// line is the parties of a name in order of arrival.
type line []party

// readLine reads the parties of a name, as of now.
func readLine(ctx context.Context, session *zk.Session, dir string) (line, error) {
	replies, err := session.Do(ctx, zk.Sync(dir), zk.GetChildren(dir))
	if err != nil {
		return nil, err
	}
	return parseLine(dir, &replies[1])
}

func parseLine(dir string, reply *zk.Reply) (line, error) {
	names, err := reply.List()
	if errors.Is(err, zk.ErrNoNode) {
		return nil, nil
	}
	l := make(line, 0, len(names))
	for _, name := range names {
		part := strings.SplitN(name, "_", 3)
		if len(part) != 3 {
			continue // not ours
		}
		end := strings.LastIndexByte(part[2], '_')
		limit, _ := strconv.Atoi(part[1])
		number, _ := strconv.Atoi(part[2][end+1:])
		label, _ := url.PathUnescape(part[2][:max(end, 0)])
		l = append(l, party{dir + "/" + name, part[0], label, limit, int32(number)})
	}
	// After 2,147,483,647 comes -2,147,483,648.
	slices.SortFunc(l, func(a, b party) int { return int(a.number - b.number) })
	return l, err
}

// before gives nodes of which one must go before the party at i can hold; none if it holds.
func (l line) before(i int) (paths []string) {
	smallest, at := i+1, i
	for j, p := range l[:i+1] {
		if p.limit > 0 && p.limit <= smallest {
			smallest, at = p.limit, j
		}
	}
	if i < smallest {
		return nil
	}
	// While the party at keeps its limit, and as many are there as that allows, the next cannot hold.
	if at < i {
		paths = append(paths, l[at].path)
	}
	for j := i - 1; len(paths) < smallest; j-- {
		if j != at {
			paths = append(paths, l[j].path)
		}
	}
	return paths
}

// List implements [driver.Store]. Ages are by the clock of this client.
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		session, names, err := s.live(0), []string{prefix}, error(nil)
		if !exact {
			names, err = s.names(ctx, session, prefix)
		}
		for page := range slices.Chunk(names, 500) {
			ops := []zk.Op{zk.Sync(s.top())}
			for _, name := range page {
				ops = append(ops, zk.GetChildren(s.dir(name)))
			}
			var replies []zk.Reply
			replies, err = session.Do(ctx, ops...)
			for i := 0; i < len(page) && err == nil; i++ {
				r := driver.LockInfo{Name: page[i]}
				err = s.fill(ctx, session, &r, &replies[i+1])
				if r.Holders != nil && !yield(r, nil) {
					return
				}
			}
			if err != nil {
				break
			}
		}
		if err != nil {
			yield(driver.LockInfo{Name: prefix}, err)
		}
	}
}

func (s *Store) names(ctx context.Context, session *zk.Session, prefix string) (names []string, err error) {
	replies, err := session.Do(ctx, zk.Sync(s.top()), zk.GetChildren(s.top()))
	if err != nil {
		return nil, err
	}
	keys, err := replies[1].List()
	for _, key := range keys {
		if name, err := url.PathUnescape(key); err == nil && strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, err
}

// fill reads what the nodes of a name say.
func (s *Store) fill(ctx context.Context, session *zk.Session, r *driver.LockInfo, children *zk.Reply) error {
	l, err := parseLine(s.dir(r.Name), children)
	if err != nil || len(l) == 0 {
		return err
	}
	ops := make([]zk.Op, len(l))
	for i, p := range l {
		ops[i] = zk.GetData(p.path)
	}
	replies, err := session.Do(ctx, ops...)
	if err != nil {
		return err
	}
	for i, p := range l {
		data, stat, err := replies[i].Node()
		if err != nil {
			continue // it is gone
		}
		who := driver.Contender{
			Label: p.label, Owner: p.owner, Limit: p.limit, Token: uint64(stat.Czxid),
			Age: max(0, time.Since(time.UnixMilli(stat.Ctime))),
		}
		who.TTL, _ = time.ParseDuration(data)
		if len(l.before(i)) == 0 {
			r.Holders = append(r.Holders, who)
		} else {
			r.Waiters = append(r.Waiters, who)
		}
	}
	return nil
}
