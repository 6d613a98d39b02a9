package callinfo

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/holdfast-go/holdfast/driver"
)

var errNoResponse = fmt.Errorf("%w: no response to a renewal", driver.ErrUnavailable)

// ErrSharedPool is the explanation of a driver that uses the application's pool, but cannot tell whether a request has
// obtained a connection from it.
var ErrSharedPool = fmt.Errorf("%w, which may still be waiting for a connection from the application's pool",
	errNoResponse)

// A DelayReason says why one renewal has not completed. The client sends another renewal long before the first one
// fails, so without it the client would blame the server for every delay. Its zero value is ready, and it is safe for
// concurrent use.
type DelayReason struct{ explanation atomic.Pointer[error] }

// Err returns the latest explanation, or else an error that says that the store has not responded.
func (r *DelayReason) Err() error {
	if err := r.explanation.Load(); err != nil && *err != nil {
		return *err
	}
	return errNoResponse
}

type delayKey struct{}

// WithDelayReason returns a context in which [ExplainDelay] sets r.
func WithDelayReason(ctx context.Context, r *DelayReason) context.Context {
	return context.WithValue(ctx, delayKey{}, r)
}

// ExplainDelay sets the error to report if the renewal that ctx belongs to becomes overdue. The error must match
// [driver.ErrUnavailable], or be nil to restore the default. For any other request, ExplainDelay does nothing.
func ExplainDelay(ctx context.Context, err error) {
	if r, ok := ctx.Value(delayKey{}).(*DelayReason); ok {
		r.explanation.Store(&err)
	}
}
