// Package tenancy tells a driver on whose behalf the daemon calls it.
package tenancy

import "context"

// Local is the only tenant of a server that does not tell its callers apart.
const Local = "local"

// MaxInFlight limits a tenant's requests in a store's gate, apart from renewals and releases. Round-robin order is
// not enough, because a server that works through its requests in order keeps another tenant waiting for all those that
// are already in flight.
const MaxInFlight = 16

// IsLimited reports whether [MaxInFlight] applies to a result of [Of].
func IsLimited(name string) bool { return name != "" && name != Local }

type key struct{}

// With returns a context for calls that a server makes to its store on behalf of the named tenant. A gate.Gate serves
// tenants in round-robin order.
func With(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, key{}, name)
}

// Of returns the name that was passed to [With], or "" if there is none.
func Of(ctx context.Context) string {
	name, _ := ctx.Value(key{}).(string)
	return name
}
