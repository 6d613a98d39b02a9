package once

import (
	"context"
	"fmt"
	"iter"
	"time"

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
// [NewSQLStore] to obtain one. To implement one, run the oncetest conformance suite against it.
//
// Keys are valid lock names and are compared byte for byte. Values are arbitrary bytes and are never empty. An expired
// key behaves exactly like a missing one.
//
// Methods must be safe for concurrent use and return promptly when ctx is done. All but Scan must be
// linearizable, so they may not trust a replica or a demoted primary. Temporary failures must match
// [driver.ErrUnavailable]; other errors are not retried.
type ResultStore interface {
	// Load returns the value of key, or "" if there is none.
	Load(ctx context.Context, key string) (string, error)

	// CompareAndSwap atomically sets key to value if its current value is old, and reports whether it did. An empty
	// old matches a missing key; value always differs from old. After an error, the swap may or may not take effect.
	//
	// The key then expires after ttl, whatever its previous expiry, and outlives this client. The ttl is positive and
	// at most 101 years. A store may round it up to its granularity.
	//
	// A store that has no room returns [ErrFull] and changes nothing. If it shares its capacity with locks, it should do
	// so well before they are affected, but still accept a value that is no longer than either old or HeadSize.
	CompareAndSwap(ctx context.Context, key, old, value string, ttl time.Duration) (swapped bool, err error)

	// CompareAndDelete atomically deletes key if its current value is old, which is never empty, and reports whether it
	// did. It must work while the store is full. After an error, the deletion may or may not take effect.
	CompareAndDelete(ctx context.Context, key, old string) (deleted bool, err error)

	// Scan yields the entries whose keys begin with prefix, in no particular order, and stops after the first error.
	// It reads in pages so that it never stalls the server. The loop body may call the store.
	Scan(ctx context.Context, prefix string) iter.Seq2[Entry, error]

	// MaxValueSize returns the size of the largest value the store accepts, between 64 KiB and MaxSize. Both old and
	// value may be that large in one call. It does not block.
	MaxValueSize() int
}

// Entry is a key yielded by [ResultStore.Scan].
type Entry struct {
	Key       string
	Head      string // the value, which the store may truncate to HeadSize bytes
	ExpiresIn time.Duration
}

// ResultProvider is implemented by lock stores that can keep results alongside their locks.
type ResultProvider interface {
	// Results returns a result store that remains usable until the lock store is closed.
	Results(ctx context.Context) (ResultStore, error)
}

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
