package service

import (
	"fmt"
	"sync"

	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

const defaultQuota = 10_000

// Quota limits how many waits, streams and daemon-held locks each identity has on this daemon.
type Quota struct {
	limit int
	mu    sync.Mutex
	used  map[string]int // by identity name
}

// Reserve takes one unit of the caller's quota, or returns an error matching [wire.ErrQuota]. Call free exactly once
// to return the unit.
func (q *Quota) Reserve(caller *auth.Caller) (free func(), err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.used[caller.Name] >= q.limit {
		return nil, fmt.Errorf("%w: %s already has %d waits and locks on this daemon; see --max-locks",
			wire.ErrQuota, caller.Name, q.limit)
	}
	q.used[caller.Name]++
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.used[caller.Name]--
	}, nil
}
