package zklock

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/format"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// Paths are short because their total length limits how many nodes a session can own; see maxSessionBytes. Whatever a
// waiter does not need in order to find its place in the queue is kept in the nodes' data.
const (
	maxDirLen   = 48
	dirHeadLen  = 25  // of the escaped name, in a directory name that has been shortened
	hashMark    = "~" // never part of an escaped name
	sequenceLen = 10
)

func nodeName(name string) string { return format.EscapeName(name, 3*driver.MaxNameLen) }

// dir returns the parent of a lock's nodes. If the escaped name is long, it is cut short and followed by a 128-bit
// hash. The directory's data is the lock's name.
func (s *store) dir(name string) string {
	escaped := nodeName(name)
	if len(escaped) <= maxDirLen {
		return s.root + "/" + escaped
	}
	sum := sha256.Sum256([]byte(name))
	return s.root + "/" + escaped[:dirHeadLen] + hashMark + base64.RawURLEncoding.EncodeToString(sum[:16])
}

// newNodePrefix returns "LIMIT,NONCE,", to which ZooKeeper appends a sequence number. The nonce identifies the node if
// the reply to its creation is lost, and keeps paths unique when the directory is recreated and the sequence restarts.
func newNodePrefix(limit int) string {
	var nonce [8]byte
	rand.Read(nonce[:])
	return fmt.Sprintf("%d,%s,", limit, base64.RawURLEncoding.EncodeToString(nonce[:]))
}

// prefixOf returns a node's path without its sequence number.
func prefixOf(path string) string { return path[:strings.LastIndexByte(path, ',')+1] }

// nodeData returns the data of r's node, "OWNER,TTL,LABEL".
func nodeData(r *driver.Request) []byte {
	return fmt.Appendf(nil, "%s,%v,%s", r.Owner, r.TTL, r.Label)
}

// parseNode decodes the reply to GetData for a contender's node. It leaves Limit, which is part of the path, unset.
func parseNode(reply *zk.Reply) (driver.Contender, error) {
	data, stat, err := reply.Node()
	if err != nil {
		return driver.Contender{}, err
	}
	owner, rest, _ := strings.Cut(data, ",")
	ttlText, label, _ := strings.Cut(rest, ",")
	ttl, _ := time.ParseDuration(ttlText)
	age := max(0, time.Since(time.UnixMilli(stat.Ctime)))
	return driver.Contender{Label: label, Owner: owner, Token: uint64(stat.Czxid), Age: age, TTL: ttl}, nil
}

// An entry is a holder or waiter, as described by the name of its node.
type entry struct {
	path     string
	limit    int
	sequence uint32
}

// A queue is a lock's entries, or some of them, in arrival order.
type queue []entry

// readChildren returns the reply to GetChildren for a lock, which includes every change that has been acknowledged.
func (s *store) readChildren(ctx context.Context, sess *session, dir string) (*zk.Reply, error) {
	replies, err := s.do(ctx, sess, zk.Barrier(), zk.GetChildren(dir))
	if err != nil {
		return nil, err
	}
	return &replies[1], nil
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
		limitText, rest, _ := strings.Cut(name, ",")
		_, sequenceText, _ := strings.Cut(rest, ",")
		limit, limitErr := strconv.Atoi(limitText)
		sequence, sequenceErr := strconv.Atoi(sequenceText)
		if limitErr == nil && sequenceErr == nil {
			q = append(q, entry{path: dir + "/" + name, limit: limit, sequence: uint32(sequence)})
		}
	}
	// The unsigned comparison puts overflowed sequence numbers last.
	slices.SortFunc(q, func(a, b entry) int { return cmp.Compare(a.sequence, b.sequence) })
	return q
}

// through returns the entries up to and including the one whose path begins with prefix, or nil if there is none.
func (q queue) through(prefix string) queue {
	i := slices.IndexFunc(q, func(e entry) bool { return strings.HasPrefix(e.path, prefix) })
	if i < 0 {
		return nil
	}
	return q[:i+1]
}

func (q queue) paths() []string {
	paths := make([]string, len(q))
	for i, e := range q {
		paths[i] = e.path
	}
	return paths
}

// lastHolds reports whether the last entry holds the lock.
func (q queue) lastHolds() bool {
	return driver.CountHolders(q, func(e entry) int { return e.limit }) == len(q)
}

// without returns a copy of q without the entry at path.
func (q queue) without(path string) queue {
	return slices.DeleteFunc(slices.Clone(q), func(e entry) bool { return e.path == path })
}

// A window is the part of a queue that a waiter watches. Its size depends on the lock's limit but not on the length of
// the queue.
type window struct {
	// entries ends with the waiter's own. The waiter is blocked for at least as long as the others would block it if
	// they were the whole queue.
	entries queue

	complete        bool // the waiter holds the lock as soon as the entries stop blocking it
	grantsOnRelease bool // it holds the lock as soon as one of them is released by its holder

	first string // the path of the oldest holder when the queue was read
}

// window returns what the last entry of q, which must be blocked, has to watch.
func (q queue) window() *window {
	last := len(q) - 1
	// The last entry is blocked while the strictest limit applies and that many entries are ahead of it.
	limit := len(q)
	strictest := last
	for i, e := range q {
		if e.limit != driver.SharedLimit && e.limit <= limit {
			limit = e.limit
			strictest = i
		}
	}
	w := &window{first: q[0].path}
	switch {
	case limit == driver.ExclusiveLimit:
		blocker := min(strictest, last-1)
		w.entries = queue{q[blocker], q[last]}
		w.complete = q.without(q[blocker].path).lastHolds()
		// An exclusive holder is first in the queue, so its release shows that all earlier entries have gone.
		w.grantsOnRelease = q[blocker].limit == driver.ExclusiveLimit && q[blocker+1:].lastHolds()
	case last <= 3*limit:
		w.entries = slices.Clone(q)
		w.complete = true
	default:
		// Watching limit entries would do. With twice as many, the waiter need not read the queue whenever another
		// gives up. The first release among them shows that it is within three times the limit of the front, so it
		// reads the queue once, well before it reaches the front, and gets a complete window.
		start := last - 2*limit
		if strictest < start {
			w.entries = queue{q[strictest]}
		}
		w.entries = append(w.entries, q[start:]...)
	}
	return w
}

// A waitOutcome is what a waiter concludes from the deletions in its window.
type waitOutcome int

const (
	blocked waitOutcome = iota
	granted
	mustReread // the queue
)

// judge returns the outcome once only the remaining entries are left. If released is true, at least one of the others
// was released by its holder.
func (w *window) judge(remaining queue, released bool) waitOutcome {
	unblocked := remaining.lastHolds()
	switch {
	case unblocked && w.complete, released && w.grantsOnRelease:
		return granted
	case unblocked, released && !w.complete:
		return mustReread
	}
	return blocked
}
