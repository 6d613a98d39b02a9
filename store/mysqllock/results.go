package mysqllock

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/once"
)

// resultConns returns how many connections the result store may use: 8, or a quarter of a smaller pool.
func resultConns(db *sql.DB) int {
	const most = 8
	if limit := db.Stats().MaxOpenConnections; limit > 0 {
		return min(max(limit/4, 1), most)
	}
	return most
}

// Results returns a result store for package once in the same database.
func (d *database) Results(ctx context.Context) (once.ResultStore, error) {
	store, err := once.NewSQLStore(ctx, d.db)
	if err != nil {
		return nil, err
	}
	return &limitedResults{ResultStore: store, slots: d.resultSlots}, nil
}

// limitedResults keeps reads and writes from crowding out lock requests. They bypass the gate, whose timeout is too
// short for a large value. Scan takes no slot, because the body of its loop may need one.
type limitedResults struct {
	once.ResultStore
	slots chan struct{}
}

// Unwrap gives [once.Tx] the SQL store. It needs no slot, because it uses the caller's transaction.
func (r *limitedResults) Unwrap() once.ResultStore { return r.ResultStore }

// Load implements [once.ResultStore].
func (r *limitedResults) Load(ctx context.Context, key string) (string, error) {
	if err := r.takeSlot(ctx); err != nil {
		return "", err
	}
	defer func() { <-r.slots }()
	return r.ResultStore.Load(ctx, key)
}

// CompareAndSwap implements [once.ResultStore].
func (r *limitedResults) CompareAndSwap(ctx context.Context, key, old, value string, ttl time.Duration) (bool, error) {
	if err := r.takeSlot(ctx); err != nil {
		return false, err
	}
	defer func() { <-r.slots }()
	return r.ResultStore.CompareAndSwap(ctx, key, old, value, ttl)
}

// CompareAndDelete implements [once.ResultStore].
func (r *limitedResults) CompareAndDelete(ctx context.Context, key, old string) (bool, error) {
	if err := r.takeSlot(ctx); err != nil {
		return false, err
	}
	defer func() { <-r.slots }()
	return r.ResultStore.CompareAndDelete(ctx, key, old)
}

func (r *limitedResults) takeSlot(ctx context.Context) error {
	select {
	case r.slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: waiting for one of %d connections for results: %w",
			driver.ErrOverloaded, cap(r.slots), ctx.Err())
	}
}
