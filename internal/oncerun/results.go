package oncerun

import (
	"context"
	"fmt"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/lazystore"
	"github.com/holdfast-go/holdfast/internal/runrecord"
)

// ResultStore returns r.Results or its default, which it opens if no runner of the same client has done so yet.
func (r *Runner) ResultStore(ctx context.Context) (driver.ResultStore, error) {
	if r.Results != nil {
		return r.Results, nil
	}
	if r.Locks == nil {
		return nil, ErrNoLocks
	}
	open := func(ctx context.Context) (driver.ResultStore, error) { return ResultsOf(ctx, r.Locks.Store()) }
	return stateOf(r.Locks).results.Get(ctx, runrecord.RequestTimeout, open)
}

// awaitResults is like ResultStore, but retries an unavailable store for as long as any other step of a run would.
func (r *Runner) awaitResults(ctx context.Context) (results driver.ResultStore, err error) {
	ctx, cancel := netcall.WithTimeout(ctx, runrecord.RequestTimeout)
	defer cancel()
	err = runrecord.Retry(ctx, func() (err error) {
		results, err = r.ResultStore(ctx)
		return err
	})
	return results, err
}

// inLongOutage reports whether err, a failure of the result store, continues an outage that the client knows of.
func (r *Runner) inLongOutage(err error) bool {
	return r.Results == nil && r.Locks.Health().LongOutage(err)
}

// ResultsOf implements once.ResultsOf.
func ResultsOf(ctx context.Context, store driver.Store) (driver.ResultStore, error) {
	underlying, err := lazystore.Underlying(ctx, store)
	info := store.Info() // read afterward, because that call may have opened the store
	if info.Fallback {
		return nil, fmt.Errorf("%w: with a fallback store, a key's lock can have two holders, which could both run it; "+
			"use a client without a fallback", driver.ErrUnsupported)
	}
	if err != nil {
		return nil, err
	}
	provider, ok := underlying.(driver.ResultProvider)
	if !ok {
		remedy := "use Redis, etcd, MySQL, PostgreSQL, MongoDB, S3 or files"
		if info.Name == "memory" {
			remedy += ", or in a Go test once.NewMemoryStore"
		}
		return nil, fmt.Errorf("%w: %s cannot store results; %s", driver.ErrUnsupported, info.Name, remedy)
	}
	return provider.Results(ctx)
}
