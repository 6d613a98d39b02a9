package monitor

import (
	"sync"
	"time"
)

// A throttle caches the result of a query for a time proportional to the query's duration.
type throttle[T any] struct {
	mu     sync.Mutex
	value  T
	err    error
	expiry time.Time
}

// get returns the cached result, first calling load if it has expired. Concurrent callers share one call.
func (t *throttle[T]) get(load func() (T, error)) (T, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if start := time.Now(); !start.Before(t.expiry) {
		t.value, t.err = load()
		t.expiry = time.Now().Add(pauseAfter(start, t.err))
	}
	return t.value, t.err
}

// pauseAfter returns how long to wait before repeating a query that began at start and has just returned err.
func pauseAfter(start time.Time, err error) time.Duration {
	if err != nil {
		return activePollInterval // a timeout says nothing about the query's cost
	}
	return max(activePauseFactor*time.Since(start), activePollInterval)
}
