package callinfo

import (
	"context"
	"strings"
)

// LocalTenant is the only tenant of a server that does not tell its callers apart.
const LocalTenant = "local"

// MaxInFlightPerTenant limits a tenant's requests in a store's gate, apart from renewals and releases. Round-robin
// order is not enough, because a server that works through its requests in order keeps another tenant waiting for all
// those that are already in flight.
const MaxInFlightPerTenant = 16

// IsLimitedTenant reports whether [MaxInFlightPerTenant] applies to a result of [TenantOf].
func IsLimitedTenant(name string) bool { return name != "" && name != LocalTenant }

type tenantKey struct{}

// WithTenant returns a context for calls that a server makes to its store on behalf of the named tenant. A gate.Gate
// serves tenants in round-robin order.
func WithTenant(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, tenantKey{}, name)
}

// TenantOf returns the name that was passed to [WithTenant], or "" if there is none.
func TenantOf(ctx context.Context) string {
	name, _ := ctx.Value(tenantKey{}).(string)
	return name
}

type groupKey struct{}

// WithGroup returns a context whose calls belong to the group with the given ID. The queues of package gate serve the
// groups in round-robin order.
//
// Each lease has a group for the calls that are nested in it, and all new work is in the group "". An ID is sent to the
// daemon, so it must not be a secret.
func WithGroup(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, groupKey{}, id)
}

// GroupOf returns the ID that was passed to [WithGroup], or "" if there is none.
func GroupOf(ctx context.Context) string {
	id, _ := ctx.Value(groupKey{}).(string)
	return id
}

// jobPrefix begins the groups of the calls that start scheduled jobs.
const jobPrefix = "job/"

// AsJob returns a context for the calls that start a scheduled job. They get a group apart from the one in ctx, because
// a job that queued behind a burst of other calls would miss its run. The job's work is in its lease's group as usual.
func AsJob(ctx context.Context) context.Context {
	if IsJob(ctx) {
		return ctx
	}
	return WithGroup(ctx, jobPrefix+GroupOf(ctx))
}

// IsJob reports whether the group of ctx is from [AsJob], or has such a group's ID at the start of its own.
func IsJob(ctx context.Context) bool { return strings.HasPrefix(GroupOf(ctx), jobPrefix) }
