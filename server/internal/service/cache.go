package service

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// minCacheLifetime is the shortest time for which a cached result is reused.
const minCacheLifetime = time.Second

// Cache holds the latest result of a store query, so that the load on the store does not grow with the number of
// readers. The zero value keeps each result for a second. It is safe for concurrent use.
type Cache[T any] struct {
	// PauseFactor keeps the result of a slow query for longer: for this many times the query's duration.
	PauseFactor int

	// Lifetime is the shortest time for which the result of a successful query is kept, if that is above a second.
	Lifetime time.Duration

	stale  atomic.Bool
	init   sync.Once
	mu     chan struct{} // unlike a sync.Mutex, it lets the clock of package synctest advance during a load
	value  T
	err    error
	expiry driver.Instant
}

// Get returns the cached result, first calling load if it has expired. Concurrent callers share one call.
func (c *Cache[T]) Get(load func() (T, error)) (T, error) {
	c.init.Do(func() { c.mu = make(chan struct{}, 1) })
	c.mu <- struct{}{}
	defer func() { <-c.mu }()
	stale := c.stale.Swap(false)
	start := driver.Now()
	if stale || c.expiry == 0 || start >= c.expiry {
		c.value, c.err = load()
		c.expiry = driver.Now().Add(PauseAfter(start, c.err, c.PauseFactor))
		if c.err == nil {
			c.expiry = max(c.expiry, start.Add(c.Lifetime))
		}
	}
	return c.value, c.err
}

// invalidate makes the next Get reload the result. It does not block.
func (c *Cache[T]) invalidate() { c.stale.Store(true) }

// PauseAfter returns how long to wait before repeating a query that began at start and has just returned err: factor
// times its duration, and at least a second.
func PauseAfter(start driver.Instant, err error, factor int) time.Duration {
	if err != nil {
		return minCacheLifetime // a timeout says nothing about the query's cost
	}
	return max(time.Duration(factor)*driver.Now().Sub(start), minCacheLifetime)
}
