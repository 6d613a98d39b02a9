// Package batch combines concurrent operations into a single request.
package batch

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/holdfast-go/holdfast/driver"
)

// MaxSize is the largest number of operations in a batch. It is below etcd's default limit of 128 per transaction,
// which also has to cover the operations nested in each.
const MaxSize = 100

// Send applies ops atomically and returns one result per operation. If the server rejects a batch because of one of
// its operations, Send returns nil, nil, and each operation is then sent separately.
type Send[Op, Result any] func(ctx context.Context, ops []Op) ([]Result, error)

// Group batches operations of one type. The zero value is ready to use.
type Group[Op, Result any] struct {
	callers atomic.Int32 // goroutines inside Do

	mu      sync.Mutex
	pending *batch[Op, Result] // the batch that still accepts operations, if any
}

type batch[Op, Result any] struct {
	ops  []Op
	keys map[string]bool

	// The request has no timeout of its own, because its callers' differ. It is canceled when the last of them has left.
	callers int // guarded by Group.mu
	cancel  context.CancelFunc

	done    chan struct{} // closed once results and err are set
	results []Result
	err     error
}

// Do sends op and returns its result. If other calls are in progress, op may share a request with operations that
// have different keys. All callers must pass an equivalent send function.
//
// When ctx is done, Do returns an error, and op may remain in flight.
func (g *Group[Op, Result]) Do(ctx context.Context, key string, op Op, send Send[Op, Result]) (Result, error) {
	var zero Result
	callers := g.callers.Add(1)
	defer g.callers.Add(-1)
	if callers > 1 {
		b, i := g.enqueue(key, op, send)
		defer g.leave(b)
		select {
		case <-b.done:
		case <-ctx.Done():
			return zero, fmt.Errorf("%w: no response from etcd", driver.ErrUnavailable)
		}
		if b.err != nil {
			return zero, b.err
		}
		if b.results != nil {
			return b.results[i], nil
		}
	}
	results, err := send(ctx, []Op{op})
	if err != nil {
		return zero, err
	}
	return results[0], nil
}

// enqueue adds op to the pending batch, or to a new one, and returns the batch and op's index in it.
func (g *Group[Op, Result]) enqueue(key string, op Op, send Send[Op, Result]) (b *batch[Op, Result], index int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	b = g.pending
	if b == nil || b.keys[key] || len(b.ops) == MaxSize {
		ctx, cancel := context.WithCancel(context.Background())
		b = &batch[Op, Result]{keys: map[string]bool{}, cancel: cancel, done: make(chan struct{})}
		g.pending = b
		go g.flush(ctx, b, send)
	}
	b.ops = append(b.ops, op)
	b.keys[key] = true
	b.callers++
	return b, len(b.ops) - 1
}

// leave records that a caller no longer waits for b.
func (g *Group[Op, Result]) leave(b *batch[Op, Result]) {
	g.mu.Lock()
	defer g.mu.Unlock()
	b.callers--
	if b.callers > 0 {
		return
	}
	b.cancel()
	if g.pending == b {
		g.pending = nil
	}
}

// flush yields so that other runnable goroutines can join b, and then sends it.
func (g *Group[Op, Result]) flush(ctx context.Context, b *batch[Op, Result], send Send[Op, Result]) {
	runtime.Gosched()
	g.mu.Lock()
	if g.pending == b {
		g.pending = nil
	}
	g.mu.Unlock()
	b.results, b.err = send(ctx, b.ops)
	close(b.done)
}
