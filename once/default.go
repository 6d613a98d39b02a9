package once

import (
	"context"
	"runtime"
	"sync"
	"weak"

	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/engine/lazystore"
	"github.com/holdfast-go/holdfast/internal/engine/runrecord"
)

// defaultResults has the result store of each client that a runner without Results has used. It is not kept in the
// runner, because programs create one for each request. The keys are weak pointers to the clients, so that an entry
// does not outlive its client.
var defaultResults sync.Map

// results returns r.Results or its default, which it opens if no runner of the same client has done so yet.
func (r *Runner) results(ctx context.Context) (ResultStore, error) {
	if r.Results != nil {
		return r.Results, nil
	}
	if r.Locks == nil {
		return nil, errNoLocks
	}
	key := weak.Make(r.Locks)
	entry, known := defaultResults.LoadOrStore(key, new(lazystore.Value[ResultStore]))
	if !known {
		runtime.AddCleanup(r.Locks, defaultResults.Delete, any(key))
	}
	shared, _ := entry.(*lazystore.Value[ResultStore])
	open := func(ctx context.Context) (ResultStore, error) { return ResultsOf(ctx, r.Locks.Store()) }
	return shared.Get(ctx, runrecord.RequestTimeout, open)
}

// awaitResults is like results, but retries an unavailable store for as long as any other step of a run would.
func (r *Runner) awaitResults(ctx context.Context) (results ResultStore, err error) {
	ctx, cancel := netcall.WithTimeout(ctx, runrecord.RequestTimeout)
	defer cancel()
	err = runrecord.Retry(ctx, func() (err error) {
		results, err = r.results(ctx)
		return err
	})
	return results, err
}
