// Package pooling has the rules that the database drivers share about how many connections they keep, and for how long.
package pooling

import (
	"context"
	"time"
)

const (
	// IdleTime is how long a store keeps a connection that it does not use.
	IdleTime = time.Minute

	// SmallestSize is the size of the smallest pool in which gate.Gate can reserve slots for each priority.
	SmallestSize = 4

	// Remedy is an SQL store's advice for a client whose pool is too small.
	Remedy = "raise max_conns in the store's URL"
)

type key struct{}

// Smallest returns a context in which a store is opened with a pool of [SmallestSize], unless its URL sets a size. It
// is for a private daemon, of which a database may have to serve dozens.
func Smallest(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// DefaultSize returns the number of concurrent requests that a store allows for if its URL does not say.
func DefaultSize(ctx context.Context, usual int) int {
	if ctx.Value(key{}) == true {
		return SmallestSize
	}
	return usual
}

// ResultConns returns how many connections a SQL store may use for results, in addition to a pool of the given size.
// Only a size that the user has stated can raise that above 8.
func ResultConns(size int, stated bool) int {
	const mostByDefault = 8
	conns := max(size/2, 1)
	if stated {
		return conns
	}
	return min(conns, mostByDefault)
}
