package once

import (
	"context"
	"fmt"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/runrecord"
)

// LockPrefix is prepended to a key to form the name of its lock. The key's record is stored under the full lock name,
// including the client's prefix, so callers that share a record always share its lock.
const LockPrefix = "once/"

// Size limits, in bytes.
const (
	MaxSize  = 8 << 20                 // the largest record in any result store
	HeadSize = runrecord.MaxHeaderSize // how much of each value Scan must return: 4 KiB
)

// ResultStore is a key-value store with expiry that holds one record per idempotency key. Use [ResultsOf] or
// [NewSQLStore] to obtain one. To implement one, see [driver.ResultStore].
type ResultStore = driver.ResultStore

// Entry is a key yielded by a [ResultStore]'s Scan.
type Entry = driver.ResultEntry

// ResultProvider is implemented by lock stores that can keep results alongside their locks.
type ResultProvider = driver.ResultProvider

// ResultsOf returns the result store that shares a server or directory with the given lock store, typically the one
// returned by [holdfast.Client.Store]. It may contact the server, for example to create a table, so call it once and
// reuse the result. It returns [holdfast.ErrUnsupported] if store does not implement [ResultProvider].
func ResultsOf(ctx context.Context, store driver.Store) (ResultStore, error) {
	provider, ok := store.(ResultProvider)
	if !ok {
		return nil, fmt.Errorf("%w: %s cannot store results; use Redis, etcd, MySQL, PostgreSQL or files",
			driver.ErrUnsupported, store.Info().Name)
	}
	return provider.Results(ctx)
}
