package helper

import (
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// A standby leader may wait for months, with two heartbeats a second in each direction.
func TestLongWaitNeedsNoMemory(t *testing.T) {
	tier.Long(t)
	run(t, nil, func(a *app) {
		leader := a.holdElsewhere("a")
		id := a.call("lock", "a")
		storetest.WantLevelHeap(a.T)
		must(a, leader.Release())
		a.expect(id, "granted")
	})
}
