package zklock

import (
	"strings"
	"sync"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

// A contender is a request of this client, from its first Acquire until its Release.
type contender struct {
	id     string // see [driver.Request.ID]
	prefix string // the path of its nodes without the sequence number; never reused
	grant  *node  // nil until Acquire succeeds; guarded by the table's mutex until the contender is retired
}

// A node is a queue entry that this client created.
type node struct {
	session   *zk.Session
	path      string
	token     uint64
	validFrom driver.Instant
}

// contenderTable tracks which of the session's nodes are in use. A contender is removed in two steps, retire and
// forget, so that the sweeper does not race with the Release that is deleting its node.
type contenderTable struct {
	mu       sync.Mutex
	active   map[string]*contender // by request ID
	prefixes map[string]bool       // of active and retired contenders
}

// register returns the contender for r, creating it on the first attempt.
func (t *contenderTable) register(dir string, r *driver.Request) *contender {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.active[r.ID()]
	if c == nil {
		c = &contender{id: r.ID(), prefix: dir + "/" + newNodePrefix(r)}
		t.active[c.id], t.prefixes[c.prefix] = c, true
	}
	return c
}

// isRetry reports whether an earlier attempt has registered r.
func (t *contenderTable) isRetry(r *driver.Request) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.active[r.ID()] != nil
}

// recordGrant records that c holds the lock through n. It returns false if c has been retired.
func (t *contenderTable) recordGrant(c *contender, n *node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.active[c.id] != c {
		return false
	}
	c.grant = n
	return true
}

// find returns the contender that matches h's owner, name and token, or nil. The caller must hold t.mu.
func (t *contenderTable) find(h *driver.Hold) *contender {
	c := t.active[h.ID()]
	if c != nil && (h.Token == 0 || c.grant != nil && c.grant.token == h.Token) {
		return c
	}
	return nil
}

// grantOf returns the node through which h was granted, or nil if h is not a current hold of this client.
func (t *contenderTable) grantOf(h *driver.Hold) *node {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.find(h); c != nil {
		return c.grant
	}
	return nil
}

// retire prevents further grants and renewals for the contender that matches h, and returns it, or nil.
func (t *contenderTable) retire(h *driver.Hold) *contender {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.find(h)
	if c != nil {
		delete(t.active, c.id)
	}
	return c
}

// retireWaiter retires c and returns true, unless a concurrent call has already retired it or granted it n.
func (t *contenderTable) retireWaiter(c *contender, n *node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.active[c.id] != c || c.grant != nil && c.grant.token >= n.token {
		return false
	}
	delete(t.active, c.id)
	return true
}

// forget gives up the nodes of a retired contender.
func (t *contenderTable) forget(c *contender) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.prefixes, c.prefix)
}

// owns reports whether the node at path belongs to a contender.
func (t *contenderTable) owns(path string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.prefixes[path[:strings.LastIndexByte(path, ',')+1]]
}

// anyGranted reports whether any hold has yet to be released.
func (t *contenderTable) anyGranted() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.active {
		if c.grant != nil {
			return true
		}
	}
	return false
}
