package helper

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/jobs"
)

func TestJobNeedsStoreThatKeepsItsMinimum(t *testing.T) {
	minimum := fields{"hold_at_least_ms": 60_000}
	run(t, nil, func(a *app) {
		var recorded time.Duration // as on Hazelcast
		a.faults.InfoFunc = func() driver.Info {
			info := a.store.Info()
			info.Detach, info.MaxMinimumHold = false, recorded
			return info
		}
		a.fail(a.call("job", "report", minimum), "unsupported", "holdfast cron")
		a.end(a.hold("lock", "cooldown", minimum))

		recorded = driver.MaxTTL // as on ZooKeeper
		a.end(a.hold("job", "report", minimum))
	})
}

// ShedLock takes a job's lock by itself, and asks for a record of the run.
func TestRefusedLockOfAJobIsRecorded(t *testing.T) {
	run(t, nil, func(a *app) {
		a.faults.AcquireFunc = func(context.Context, *driver.Request) (*driver.Hold, error) { return nil, driver.ErrUnsafe }
		a.fail(a.call("lock", "report", fields{"record": true}), "unsupported", "unsafe")
		job, err := jobs.New(storetest.NewClient(a.T, a.store, nil), nil).Get(a.Context(), "report")
		if err != nil || job.State != jobs.Failing {
			t.Errorf("the job is %+v, %v; want it to be failing", job, err)
		}
	})
}
