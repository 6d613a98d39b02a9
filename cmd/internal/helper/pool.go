package helper

import "context"

// poolSize is the number of goroutines that a pool keeps.
const poolSize = 32

// A pool runs tasks on goroutines whose stacks have already grown. Growing that of a new one for each call and each
// release would be a large part of what a free lock costs this process.
type pool chan func()

// newPool returns a pool whose goroutines end with ctx.
func newPool(ctx context.Context) pool {
	p := make(pool)
	for range poolSize {
		go p.serve(ctx)
	}
	return p
}

func (p pool) serve(ctx context.Context) {
	for {
		select {
		case task := <-p:
			task()
		case <-ctx.Done():
			return
		}
	}
}

// start runs task in the background. It never waits: if no goroutine of the pool is idle, the task gets a new one.
func (p pool) start(task func()) {
	select {
	case p <- task:
	default:
		go task()
	}
}
