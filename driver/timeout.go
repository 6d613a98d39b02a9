package driver

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// RequestTimeout is how long a driver waits for the response to a request, other than a renewal, before it returns
// [ErrUnavailable]. It is independent of the TTL. A driver may give up on one server sooner in order to try another.
const RequestTimeout = 3 * time.Second

// ConnectTimeout is how long an open store allows for a new connection, including its handshake. A handshake takes
// several round trips, so on a slow network it outlasts the request that needed it and serves a later one.
const ConnectTimeout = 15 * time.Second

// HedgeDelay returns how long a renewal of a hold with the given TTL may go unanswered before the caller sends
// another: a quarter of the TTL, and at most [RequestTimeout]. The technique is from Dean and Barroso, "The Tail at
// Scale" (2013).
func HedgeDelay(ttl time.Duration) time.Duration { return min(ttl/4, RequestTimeout) }

var errTimeout = fmt.Errorf("no response in time: %w", context.DeadlineExceeded)

// WithTimeout is like [context.WithTimeout], but marks the timeout as Holdfast's own. See [TimedOut].
func WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, d, errTimeout)
}

// WithRequestTimeout calls [WithTimeout] with [RequestTimeout].
func WithRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return WithTimeout(ctx, RequestTimeout)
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
