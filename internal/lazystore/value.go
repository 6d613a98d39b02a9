package lazystore

import (
	"context"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver/netcall"
)

// A Value is something that is opened on first use and then kept, such as a result store. The zero value is ready for
// use, and it is safe for concurrent use.
//
// On SQL, opening a result store takes some twenty round trips. If each caller in a crowd did that, they would use up
// the connections, and none might finish in time. All callers therefore share one attempt.
type Value[T any] struct {
	mu      sync.Mutex
	attempt *attempt[T] // in progress or successful; otherwise nil
}

type attempt[T any] struct {
	done  chan struct{} // closed once the other fields are set
	value T
	err   error
}

// Get returns the value. If there is none yet, it blocks until a call to open has ended or ctx is done. After a
// failure, the next Get calls open again.
//
// The context for open has the given timeout, and does not end with ctx. Otherwise a steady stream of callers that are
// about to give up could keep every attempt from completing.
func (v *Value[T]) Get(ctx context.Context, timeout time.Duration, open func(context.Context) (T, error)) (T, error) {
	v.mu.Lock()
	if v.attempt == nil {
		v.attempt = &attempt[T]{done: make(chan struct{})}
		go v.run(context.WithoutCancel(ctx), v.attempt, timeout, open)
	}
	a := v.attempt
	v.mu.Unlock()

	select {
	case <-a.done:
	case <-ctx.Done():
	}
	// Prefer the result, even if ctx is done too.
	select {
	case <-a.done:
		return a.value, a.err
	default:
		var none T
		return none, netcall.Classify(context.Cause(ctx))
	}
}

func (v *Value[T]) run(
	ctx context.Context, a *attempt[T], timeout time.Duration, open func(context.Context) (T, error),
) {
	ctx, cancel := netcall.WithTimeout(ctx, timeout)
	defer cancel()
	a.value, a.err = open(ctx)
	if a.err != nil {
		v.mu.Lock()
		v.attempt = nil
		v.mu.Unlock()
	}
	close(a.done)
}
