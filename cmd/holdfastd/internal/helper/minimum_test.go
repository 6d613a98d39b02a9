package helper

import (
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestWarnsOnceOfMinimumThatStoreCannotKeep(t *testing.T) {
	likeRedis := func(*driver.Info) {}
	likeHazelcast := func(info *driver.Info) { info.Detach = false }
	likeZooKeeper := func(info *driver.Info) {
		info.Detach, info.MaxMinimumHold, info.ExclusiveMinimumOnly = false, driver.MaxTTL, true
	}
	minimum := fields{"hold_at_least_ms": 60_000}
	for name, test := range map[string]struct {
		store    func(*driver.Info)
		op       string
		args     []fields
		warnings int
	}{
		"Redis":            {likeRedis, "job", []fields{minimum}, 0},
		"Hazelcast":        {likeHazelcast, "job", []fields{minimum}, 1},
		"NoMinimum":        {likeHazelcast, "lock", nil, 0},
		"ZooKeeper":        {likeZooKeeper, "job", []fields{minimum}, 0},
		"ZooKeeper/Shared": {likeZooKeeper, "lock", []fields{minimum, {"shared": true}}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, nil, func(a *app) {
				a.faults.InfoFunc = func() driver.Info {
					info := a.store.Info()
					test.store(&info)
					return info
				}
				a.end(a.hold(test.op, "first", test.args...))
				a.end(a.hold(test.op, "second", test.args...))
				warnings := 0
				for _, e := range a.pending(0) {
					if e.Event == "log" && strings.Contains(e.Message, "holdfast cron") {
						warnings++
					}
				}
				if warnings != test.warnings {
					a.Errorf("got %d warnings, want %d", warnings, test.warnings)
				}
			})
		})
	}
}
