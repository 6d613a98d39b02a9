package resultstore

import (
	"testing"
	"time"
)

func TestLagTracker(t *testing.T) {
	tracker := &lagTracker{missing: map[int]missingWrite{}}
	start := time.Now()
	for _, step := range []struct {
		why              string
		second           int
		position, target int64
		want             bool
	}{
		{"it has the write", 0, 10, 10, false},
		{"it lacks the write", 0, 10, 20, true},
		{"a later write shares the patience", 4, 10, 30, true},
		{"it is given up", 5, 10, 40, false},
		{"it stays given up", 60, 19, 50, false},
		{"it has the write that it missed", 61, 20, 60, true},
		{"its probation is over", 63, 30, 60, false},
		{"it has kept within the patience", 65, 60, 70, true},
		{"it has the full patience again", 69, 60, 70, true},
		{"it has caught up", 69, 70, 70, false},
	} {
		now := start.Add(time.Duration(step.second) * time.Second)
		if got := tracker.mustWait(map[int]int64{1: step.position}, step.target, now); got != step.want {
			t.Errorf("mustWait = %t when %s", got, step.why)
		}
	}

	if !tracker.mustWait(map[int]int64{1: 80, 2: 70}, 80, start) {
		t.Error("one of two standbys was enough")
	}
	if tracker.mustWait(nil, 90, start) || len(tracker.missing) > 0 {
		t.Error("a standby that has disconnected is still awaited")
	}
}
