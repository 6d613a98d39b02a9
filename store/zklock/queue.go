package zklock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// dir returns the parent of a lock's nodes. The length limit fits any escaped name, so names are never hashed.
func (s *Store) dir(name string) string {
	return s.root + "/" + driver.EscapeName(name, 3*driver.MaxNameLen)
}

// newNodePrefix returns "OWNER,LIMIT,LABEL,NONCE,", to which ZooKeeper appends a sequence number. The nonce
// distinguishes acquisitions by the same owner, because the sequence restarts when the directory is recreated.
func newNodePrefix(r *driver.Request) string {
	return fmt.Sprintf("%s,%d,%s,%x,", r.Owner, r.Limit, url.PathEscape(r.Label), rand.Uint64())
}

// An entry is a holder or waiter, as described by the name of its node.
type entry struct {
	path, owner, label string
	limit              int
	sequence           uint32
}

// A queue is a lock's entries in arrival order.
type queue []entry

// readQueue reads a lock's queue, including every change that has been acknowledged.
func readQueue(ctx context.Context, session *zk.Session, dir string) (queue, error) {
	replies, err := session.Do(ctx, zk.Barrier(), zk.GetChildren(dir))
	if err != nil {
		return nil, err
	}
	return parseQueue(dir, &replies[1])
}

// parseQueue decodes the reply to GetChildren. A missing directory is an empty queue.
func parseQueue(dir string, reply *zk.Reply) (queue, error) {
	names, err := reply.List()
	if errors.Is(err, zk.ErrNoNode) {
		return nil, nil
	}
	return newQueue(dir, names), err
}

// newQueue builds a queue from node names, ignoring nodes that Holdfast did not create.
func newQueue(dir string, names []string) queue {
	q := make(queue, 0, len(names))
	for _, name := range names {
		fields := strings.Split(name, ",")
		if len(fields) != 5 {
			continue
		}
		limit, _ := strconv.Atoi(fields[1])
		label, _ := url.PathUnescape(fields[2])
		sequence, _ := strconv.Atoi(fields[4])
		q = append(q, entry{dir + "/" + name, fields[0], label, limit, uint32(sequence)})
	}
	// The unsigned comparison puts overflowed sequence numbers last.
	slices.SortFunc(q, func(a, b entry) int { return cmp.Compare(a.sequence, b.sequence) })
	return q
}

// index returns the position of the node at path, or -1 if it is not in the queue.
func (q queue) index(path string) int {
	return slices.IndexFunc(q, func(e entry) bool { return e.path == path })
}

// holds reports whether the entry at index i holds the lock.
func (q queue) holds(i int) bool {
	return i < driver.CountHolders(q, func(e entry) int { return e.limit })
}

// remove applies the deletion of one of q's nodes. Only a holder marks its deletion, and an exclusive holder is first
// in the queue, so in that case all earlier entries are gone too.
func (q queue) remove(d zk.Deletion) queue {
	i := q.index(d.Path)
	if d.Marked && q[i].limit == 1 {
		return q[i+1:]
	}
	return slices.Delete(q, i, i+1)
}

// blockers returns the nodes that the entry at index i must watch: it cannot hold the lock until at least one of
// them is deleted. The result is empty if the entry holds the lock.
func (q queue) blockers(i int) (paths []string) {
	limit, strictest := i+1, i
	for j, e := range q[:i+1] {
		if e.limit > 0 && e.limit <= limit {
			limit, strictest = e.limit, j
		}
	}
	if i < limit {
		return nil
	}
	// The entry stays blocked while the strictest limit applies and that many entries are ahead of it.
	if strictest < i {
		paths = append(paths, q[strictest].path)
	}
	for j := i - 1; len(paths) < limit; j-- {
		if j != strictest {
			paths = append(paths, q[j].path)
		}
	}
	return paths
}
