// Package reclaim lets a caller tell a store that no earlier lease on the requested lock can be in use, as when a
// quorum already holds the lock through its other members. The store may then grant a free lock during a pause,
// which driver.Store otherwise forbids.
package reclaim

import "context"

type key struct{}

// With returns a context for such a call to Acquire.
func With(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// Requested reports whether ctx comes from [With].
func Requested(ctx context.Context) bool { return ctx.Value(key{}) == true }
