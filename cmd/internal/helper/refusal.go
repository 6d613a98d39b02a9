package helper

import (
	"context"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/jobs"
)

// recordUnsafeStore records a job as failed because its store is too unsafe for locks. Such a store can still keep the
// record. It reports no error, because the refusal matters more.
func (c *client) recordUnsafeStore(ctx context.Context, job *request, refusal error) {
	store, err := c.openStoreWith(ctx, callinfo.OpenOptions{AllowUnsafe: true})
	if err != nil {
		return
	}
	locks, err := holdfast.New(store, c.lockOptions())
	if err != nil {
		return
	}
	defer locks.Close() //nolint:errcheck // it holds no lock
	jobs.New(locks, nil).RecordRejection(ctx, job.Name, job.Expect.Duration(), refusal)
}
