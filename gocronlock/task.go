package gocronlock

import (
	"context"

	"github.com/holdfast-go/holdfast"
)

// runTask calls fn with a context that carries the lease, and that is canceled when either the lease ends or gocron
// cancels ctx.
func runTask(ctx context.Context, lease *holdfast.Lease, fn func(context.Context) error) error {
	taskCtx, cancel := context.WithCancelCause(lease.Context())
	defer cancel(nil)
	stop := context.AfterFunc(ctx, func() { cancel(context.Cause(ctx)) })
	defer stop()
	return fn(taskCtx)
}
