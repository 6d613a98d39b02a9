// Package inspectonly tells a store that its caller only looks at it, and will neither acquire a lock nor start a run.
// The commands that acquire nothing, such as holdfast ls, use it to leave the store as they found it. A mistyped URL
// then gives an error, instead of an empty listing and a schema in somebody else's database.
//
// With a context from [With], a store:
//
//   - creates nothing, and returns [Unused] if its schema, root or directory is missing
//   - does not upgrade its schema, and skips the checks that write
//   - may read a result without waiting for its replicas to confirm it, as Redis does
package inspectonly

import (
	"context"
	"errors"
	"fmt"
)

type key struct{}

// A mode is the value for key. Without one, a store prepares for any use.
type mode int

const (
	inspect mode = iota
	dryRun
)

// With returns a context for a caller that only inspects. A store that is opened with it must not be used for locks.
func With(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, inspect) }

// DryRun is like [With], for opening a result store in order to test it. If its table is missing, the result is
// [ErrUnused] if the user could create it, and otherwise driver.ErrDenied, rather than an empty store.
func DryRun(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, dryRun) }

// IsDryRun reports whether [DryRun] applies to ctx.
func IsDryRun(ctx context.Context) bool { return ctx.Value(key{}) == dryRun }

// Without undoes [With] and [DryRun].
func Without(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, nil) }

// Requested reports whether [With] or [DryRun] applies to ctx.
func Requested(ctx context.Context) bool { return ctx.Value(key{}) != nil }

// ErrUnused is the permanent error that [Unused] wraps.
var ErrUnused = errors.New("Holdfast has not been used") //nolint:staticcheck // a proper noun

// Unused returns the error for a place, such as "database shop", in which nothing has been created yet.
func Unused(place string) error { return fmt.Errorf("%w in %s; check the URL", ErrUnused, place) }
