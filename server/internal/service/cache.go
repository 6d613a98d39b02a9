package service

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// cacheLifetime is how long a cached result is reused.
const cacheLifetime = time.Second

// A cache holds the latest result of a store query, so that the load on the store does not grow with the number of
// readers.
type cache[T any] struct {
	stale  atomic.Bool
	mu     sync.Mutex
	value  T
	err    error
	expiry driver.Instant
}

// get returns the cached result, first calling load if it has expired. Concurrent callers share one call.
func (c *cache[T]) get(load func() (T, error)) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stale.Swap(false) || c.expiry == 0 || driver.Now() >= c.expiry {
		c.value, c.err = load()
		c.expiry = driver.Now().Add(cacheLifetime)
	}
	return c.value, c.err
}

// invalidate makes the next get reload the result. It does not block.
func (c *cache[T]) invalidate() { c.stale.Store(true) }
