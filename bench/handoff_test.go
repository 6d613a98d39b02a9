//go:build linux && integration

package main

import (
	"errors"
	"maps"
	"testing"
	"time"
)

func TestSummarize(t *testing.T) {
	at, never := time.UnixMilli, time.Time{}
	attempts := []*attempt{
		{0, at(0), at(1), at(11)}, // granted during the warm-up
		{1, at(0), at(12), at(14)},
		{0, at(12), at(17), at(19)},
		{1, at(15), at(27), never},
		{2, at(0), never, never},
	}
	want := sample{
		"grants": 3, "gap_ms": 4, "gap_median_ms": 3, "utilization_pct": 40,
		"unserved": 1, "wait_p99_ms": 20, "wait_max_ms": 20,
	}
	if got, err := summarize(attempts, 3, at(10), at(30)); !maps.Equal(got, want) || err != nil {
		t.Errorf("summarize = %v, %v; want %v", got, err, want)
	}
	for _, intruder := range []*attempt{{2, at(0), at(5), at(6)}, {2, at(0), at(28), never}} {
		if _, err := summarize(append(attempts, intruder), 3, at(10), at(30)); !errors.Is(err, errOverlap) {
			t.Errorf("with a second holder at %d ms: %v, want %v", intruder.granted.UnixMilli(), err, errOverlap)
		}
	}
}
