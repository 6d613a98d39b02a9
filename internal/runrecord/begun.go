package runrecord

import "sync"

// maxBegun is the capacity of a [BeginCache]. A typical entry takes 500 bytes, and the largest about 5 KB.
const maxBegun = 8192

// BeginCache remembers the records that [Attempt.Begin] has written, for a process that ends each run with another
// Attempt, as the daemon does. That saves the last step a read. Its compare-and-swap detects an entry that is out of
// date, so the cache needs no invalidation. The zero value is empty, and it is safe for concurrent use.
type BeginCache struct {
	mu     sync.Mutex
	values map[runKey]*string
}

// A runKey includes the name, because that is what a caller is authorized to use.
type runKey struct{ name, runID string }

// Save remembers the record of an attempt that has begun.
func (c *BeginCache) Save(a *Attempt) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// Runs that are interrupted or end elsewhere leave their entries behind. Starting over costs each run in progress
	// only one read.
	if c.values == nil || len(c.values) == maxBegun {
		c.values = map[runKey]*string{}
	}
	c.values[runKey{a.Name, a.RunID}] = a.seen
}

// Resume moves the record of a run, if the cache has it, to the attempt that is about to end that run.
func (c *BeginCache) Resume(a *Attempt) {
	c.mu.Lock()
	defer c.mu.Unlock()
	key := runKey{a.Name, a.RunID}
	a.seen = c.values[key]
	delete(c.values, key)
}
