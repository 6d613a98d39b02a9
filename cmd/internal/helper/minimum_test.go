package helper

import (
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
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
