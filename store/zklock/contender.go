package zklock

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/holdfast-go/holdfast/driver"
)

// maxSessionBytes bounds the paths of a session's nodes, as ZooKeeper encodes them.
//
// When a session ends, the leader writes all its paths into one transaction, without checking the size. If the servers
// cannot read that transaction back, the ensemble stops and does not restart (ZOOKEEPER-4306). They read up to
// jute.maxbuffer, which is just under 1 MiB by default, and by default as much again.
const maxSessionBytes = 1_000_000

// A contender stands for one node, from before the client asks for its creation until it is known not to exist. If the
// node disappears, the request continues with a new contender.
type contender struct {
	id      string // see [driver.Request.ID]
	session *session
	dir     string
	prefix  string // the node's path without the sequence number; never reused

	// created is closed when the call that creates the node has finished, and will send no more requests to do so.
	created chan struct{}

	// The remaining fields are guarded by the table's mutex.
	state   state
	node    node
	granted bool
	window  *window // set while the contender is known to be waiting
	marker  markerState
}

type state int

const (
	active    state = iota
	releasing       // a call is deleting the node
	orphaned        // that call failed, and the sweeper takes over
)

// A node is a queue entry that this client created. It is the zero value until the client has learned its path.
type node struct {
	path  string
	token uint64
}

// size returns what c's node adds to the transaction that ends its session: a 4-byte length and the path.
func (c *contender) size() int { return 4 + len(c.prefix) + sequenceLen }

// contenderTable tracks every node that the client's session may own.
type contenderTable struct {
	mu       sync.Mutex
	byPrefix map[string]*contender
	byID     map[string]*contender // the latest contender of each request
	bytes    int                   // the total size of byPrefix

	unusedDirs map[string]struct{} // that a contender has recently left, and none has entered since
}

func newContenderTable() *contenderTable {
	return &contenderTable{
		byPrefix:   map[string]*contender{},
		byID:       map[string]*contender{},
		unusedDirs: map[string]struct{}{},
	}
}

// active returns the active contender of the request with the given ID, or nil.
func (t *contenderTable) active(id string) *contender {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.byID[id]; c != nil && c.state == active {
		return c
	}
	return nil
}

// add registers a new contender. It returns errDequeued if a concurrent call has registered one for the same request,
// and [holdfast.ErrRefused] if the session has no room for another node.
func (t *contenderTable) add(c *contender) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if other := t.byID[c.id]; other != nil && other.state == active {
		return errDequeued
	}
	if t.bytes+c.size() > maxSessionBytes {
		return fmt.Errorf("%w: zookeeper: this client's session is full, with %d holders and waiters whose paths take "+
			"%d bytes; release some locks or spread them over more clients", driver.ErrRefused, len(t.byPrefix), t.bytes)
	}
	t.byPrefix[c.prefix] = c
	t.byID[c.id] = c
	t.bytes += c.size()
	delete(t.unusedDirs, c.dir)
	return nil
}

// progress returns what is known about c: its node, and its window if it is waiting.
func (t *contenderTable) progress(c *contender) (node, *window) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return c.node, c.window
}

func (t *contenderTable) setNode(c *contender, n node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c.node = n
}

func (t *contenderTable) setWindow(c *contender, w *window) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c.window = w
}

// grant records that c holds the lock and returns its token. It returns errDequeued if c is being released.
func (t *contenderTable) grant(c *contender) (token uint64, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.state != active {
		return 0, errDequeued
	}
	c.granted = true
	c.window = nil
	return c.node.token, nil
}

// find returns the contender that matches h's owner, name and token, or nil. The caller must hold t.mu.
func (t *contenderTable) find(h *driver.Hold) *contender {
	c := t.byID[h.ID()]
	if c == nil || h.Token != 0 && h.Token != c.node.token {
		return nil
	}
	return c
}

// heldPath returns the path of the node through which h is held in the given session, or "" if there is none.
func (t *contenderTable) heldPath(h *driver.Hold, sess *session) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.find(h)
	if c == nil || c.session != sess {
		return ""
	}
	if c.state != active || !c.granted {
		return ""
	}
	return c.node.path
}

// retire prevents further grants and renewals for the contender that matches h. It returns the contender, or nil, and
// whether it was granted the lock. The caller must then call forget or orphan. The contender's marker, if it has one,
// is kept if h's minimum hold time is still running.
func (t *contenderTable) retire(h *driver.Hold) (c *contender, granted bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c = t.find(h)
	if c == nil {
		return nil, false
	}
	if c.state == active { // the sweeper may already be working on an orphan
		c.state = releasing
	}
	if c.marker != noMarker && driver.Now() < h.MinimumEnd {
		c.marker = markerKept
	}
	return c, c.granted
}

// retireWaiter retires c and returns true, unless a concurrent call has retired it or granted it the lock.
func (t *contenderTable) retireWaiter(c *contender) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.state != active || c.granted {
		return false
	}
	c.state = releasing
	return true
}

// orphan leaves c's node to the sweeper.
func (t *contenderTable) orphan(c *contender) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c.state = orphaned
}

// forget removes contenders whose nodes do not exist.
func (t *contenderTable) forget(contenders ...*contender) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range contenders {
		c.state = orphaned
		if t.byPrefix[c.prefix] != c {
			continue // already forgotten
		}
		delete(t.byPrefix, c.prefix)
		if t.byID[c.id] == c {
			delete(t.byID, c.id)
		}
		t.bytes -= c.size()
		t.unusedDirs[c.dir] = struct{}{}
	}
}

// survey returns the orphans that will send no more requests, and whether any contender is waiting.
func (t *contenderTable) survey() (orphans []*contender, anyWaiting bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.byPrefix {
		if c.state == active && !c.granted {
			anyWaiting = true
		}
		if c.state != orphaned {
			continue
		}
		select {
		case <-c.created:
			orphans = append(orphans, c)
		default:
		}
	}
	return orphans, anyWaiting
}

// inUse reports whether a caller is responsible for the node at path.
func (t *contenderTable) inUse(path string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.byPrefix[prefixOf(path)]
	return c != nil && c.state != orphaned
}

// anyGranted reports whether any hold has yet to be released.
func (t *contenderTable) anyGranted() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.byPrefix {
		if c.state == active && c.granted {
			return true
		}
	}
	return false
}

// takeUnusedDirs returns the directories that contenders have left since the previous call.
func (t *contenderTable) takeUnusedDirs() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	dirs := slices.Collect(maps.Keys(t.unusedDirs))
	clear(t.unusedDirs)
	return dirs
}
