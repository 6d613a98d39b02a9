// Package tenant records in a context on whose behalf the daemon calls its store.
package tenant

import "context"

// Local is the name of every caller on a daemon without access tokens.
const Local = "local"

type key struct{}

// With returns a context for work that is done for the access token with the given name.
func With(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, key{}, name)
}

// Of returns the name that was passed to [With], or "" if there is none.
func Of(ctx context.Context) string {
	name, _ := ctx.Value(key{}).(string)
	return name
}
