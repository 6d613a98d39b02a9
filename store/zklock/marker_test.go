package zklock

import (
	"testing"
	"time"
)

func TestClockStepAtMostDoublesMinimum(t *testing.T) {
	created := time.Now()
	m := &marker{TTL: time.Minute, created: created}
	for _, test := range []struct{ elapsed, want time.Duration }{ // by the leader's clock
		{0, time.Minute},
		{45 * time.Second, 15 * time.Second},
		{time.Minute, 0},
		{time.Hour, 0},
		{-time.Second, 61 * time.Second}, // a slight skew between two leaders must not end the minimum
		{-time.Minute, 2 * time.Minute},
		{-61 * time.Second, 0},
		{-24 * time.Hour, 0},
	} {
		if got := m.remaining(created.Add(test.elapsed)); got != test.want {
			t.Errorf("%v remains after %v, want %v", got, test.elapsed, test.want)
		}
	}
}
