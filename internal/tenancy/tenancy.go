// Package tenancy tells a driver on whose behalf the daemon calls it.
package tenancy

import "context"

// Local is the only tenant of a server that does not tell its callers apart. A gate.Gate does not limit it.
const Local = "local"

type key struct{}

// With returns a context for calls that a server makes to its store on behalf of the named tenant. A gate.Gate lets
// tenants take turns.
func With(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, key{}, name)
}

// Of returns the name that was passed to [With], or "" if there is none.
func Of(ctx context.Context) string {
	name, _ := ctx.Value(key{}).(string)
	return name
}
