// Package autocreate lets the commands that acquire nothing, such as holdfast ls, use a store without creating anything
// in it. A mistyped URL then gives an error, instead of an empty listing and a schema in somebody else's database.
//
// A store that is opened with a context from [Forbid] skips the checks that write. If it finds that its schema, root or
// directory is missing, it returns [Unused].
package autocreate

import (
	"context"
	"errors"
	"fmt"
)

type key struct{}

// A mode is the value for key. Without one, a store creates what it needs.
type mode int

const (
	forbid mode = iota
	dryRun
)

// Forbid returns a context in which a store creates nothing. Such a store is not meant for acquiring locks.
func Forbid(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, forbid) }

// DryRun is like [Forbid], for opening a result store in order to test it. If its table is missing, the result is
// [ErrUnused] if the user could create it, and otherwise driver.ErrDenied, rather than an empty store.
func DryRun(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, dryRun) }

// IsDryRun reports whether [DryRun] applies to ctx.
func IsDryRun(ctx context.Context) bool { return ctx.Value(key{}) == dryRun }

// Allow undoes [Forbid] and [DryRun].
func Allow(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, nil) }

// Forbidden reports whether [Forbid] or [DryRun] applies to ctx.
func Forbidden(ctx context.Context) bool { return ctx.Value(key{}) != nil }

// ErrUnused is the permanent error that [Unused] wraps.
var ErrUnused = errors.New("Holdfast has not been used") //nolint:staticcheck // a proper noun

// Unused returns the error for a place, such as "database shop", in which nothing has been created yet.
func Unused(place string) error { return fmt.Errorf("%w in %s; check the URL", ErrUnused, place) }
