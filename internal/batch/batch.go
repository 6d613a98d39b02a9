// Package batch lets the writes that goroutines begin while another is under way share a request.
package batch

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Group carries out writes of one kind.
type Group[W, A any] struct {
	busy atomic.Int32 // how many call Do
	mu   sync.Mutex
	next *batch[W, A] // takes more writes
}

type batch[W, A any] struct {
	writes  []W
	keys    map[string]bool
	done    chan struct{} // closed when the rest is set
	answers []A
	err     error
}

// Send carries out writes, all or none, and gives an answer for each. If it refused several because of one of them,
// both results are nil, and each is sent alone.
type Send[W, A any] func(ctx context.Context, writes []W) ([]A, error)

// Do carries out a write. Those with the same key never share a request. It goes on for 100 ms when ctx has ended, as
// what undoes the write must not overtake it. When that fails, the write may still be on its way.
func (g *Group[W, A]) Do(ctx context.Context, key string, write W, send Send[W, A]) (answer A, err error) {
	defer g.busy.Add(-1)
	late, cancel := context.WithCancel(context.WithoutCancel(ctx)) // no deadline, which gRPC would send: that takes time
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(100*time.Millisecond, cancel) })()
	var answers []A
	i := 0
	if g.busy.Add(1) > 1 {
		var b *batch[W, A]
		b, i = g.join(key, write, send)
		select {
		case <-b.done:
			answers, err = b.answers, b.err
		case <-late.Done():
			err = fmt.Errorf("%w: %w", driver.ErrUnavailable, ctx.Err())
		}
	}
	if answers == nil && err == nil {
		i = 0
		answers, err = send(late, []W{write})
	}
	if err != nil {
		return answer, err
	}
	return answers[i], nil
}

// join adds a write to the next batch, and gives its place there.
func (g *Group[W, A]) join(key string, write W, send Send[W, A]) (b *batch[W, A], i int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	b = g.next
	if b == nil || b.keys[key] || len(b.writes) == 100 {
		b = &batch[W, A]{keys: map[string]bool{}, done: make(chan struct{})}
		g.next = b
		go g.send(b, send)
	}
	b.writes, b.keys[key] = append(b.writes, write), true
	return b, len(b.writes) - 1
}

// send sends a batch when the other goroutines have had their turn.
func (g *Group[W, A]) send(b *batch[W, A], send Send[W, A]) {
	runtime.Gosched()
	g.mu.Lock()
	if g.next == b {
		g.next = nil
	}
	g.mu.Unlock()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer time.AfterFunc(10*time.Second, cancel).Stop()
	b.answers, b.err = send(ctx, b.writes)
	close(b.done)
}
