// Package netcall limits the time of a driver's calls over the network, and classifies their failures. It tells a
// server that does not respond from a caller that has given up, and an outage from a rejected certificate.
//
// This package is not stable: a minor release may change it.
package netcall

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// ConnectTimeout is how long an open store allows for a new connection, including its handshake. A handshake takes
// several round trips, so on a slow network it outlasts the request that needed it and serves a later one.
const ConnectTimeout = 15 * time.Second

var errTimeout = fmt.Errorf("no response in time: %w", context.DeadlineExceeded)

// WithTimeout is like [context.WithTimeout], but marks the timeout as Holdfast's own. See [TimedOut].
func WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, d, errTimeout)
}

// WithRequestTimeout calls [WithTimeout] with [driver.RequestTimeout].
func WithRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return WithTimeout(ctx, driver.RequestTimeout)
}

// TimedOut reports whether ctx was ended by [WithTimeout]. Only such a timeout is evidence about the store.
func TimedOut(ctx context.Context) bool { return errors.Is(endCause(ctx), errTimeout) }

// Interrupted reports whether ctx was ended by the application's deadline or by a cancellation. That says nothing
// about the store, so it must not reset a connection pool or mark a server as unavailable.
func Interrupted(ctx context.Context) bool {
	cause := endCause(ctx)
	return cause != nil && !errors.Is(cause, errTimeout)
}

// endCause returns why ctx has ended, or nil if it has not.
func endCause(ctx context.Context) error {
	// A socket with the same deadline may time out just before the context's timer fires.
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= 0 {
		<-ctx.Done()
	}
	return context.Cause(ctx)
}
