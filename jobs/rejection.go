package jobs

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/engine"
	"github.com/holdfast-go/holdfast/internal/validate"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// RecordRejection records a start that was rejected with cause as a failed run, so that the job is [Failing] until it
// has run. [Registry.Do] calls it by itself. expect is as for [Registry.Start].
//
// It makes one attempt, which blocks for up to 3 seconds. It reports no error, because the caller has cause to report,
// and a store that rejects a job may well be unable to keep its record.
func (r *Registry) RecordRejection(ctx context.Context, name string, expect time.Duration, cause error) {
	if validate.Expect(expect, 0) != nil {
		expect = 0 // it may be the reason for the rejection
	}
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	now := time.Now()
	_ = r.Save(ctx, name, Run{
		ID: rand.Text()[:12], Label: (*engine.Client)(r.locks).Label(), Started: now, Ended: now,
		Outcome: Failed, Detail: "rejected: " + cause.Error(), Expect: wire.ToMillis(expect),
	})
}
