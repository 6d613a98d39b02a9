package main

import (
	"testing"
	"time"
)

func TestSummarize(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	attempts := []attempt{
		{0, at(0), at(1), at(10)}, // granted during the warm-up
		{0, at(11), at(14), at(15)},
		{1, at(0), at(11), at(12)},
		{1, at(13), at(21), at(22)},
		{2, at(0), at(25), time.Time{}},
	}
	want := result{meanGap: 4 * time.Second, medianGap: 2 * time.Second, maxWait: 15 * time.Second, starved: 1}
	if got, err := summarize(attempts, 3, at(10), at(25)); got != want || err != nil {
		t.Errorf("summarize = %+v, %v; want %+v", got, err, want)
	}
	if _, err := summarize(append(attempts, attempt{2, at(0), at(5), at(6)}), 3, at(10), at(25)); err == nil {
		t.Error("summarize accepted overlapping holds")
	}
}
