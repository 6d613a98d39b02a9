package runrecord

import (
	"strconv"
	"testing"
)

func TestBeginCacheServesOnlyTheSameRun(t *testing.T) {
	var cache BeginCache
	cache.Save(&Attempt{Name: "shop/once/k", RunID: "1", seen: new("record")})
	for _, step := range []struct {
		name, runID string
		want        bool
	}{
		{"bank/once/k", "1", false},
		{"shop/once/k", "2", false},
		{"shop/once/k", "1", true},
		{"shop/once/k", "1", false}, // the entry has been used
	} {
		attempt := &Attempt{Name: step.name, RunID: step.runID}
		cache.Resume(attempt)
		if found := attempt.seen != nil; found != step.want {
			t.Errorf("run %s of %s: found = %v, want %v", step.runID, step.name, found, step.want)
		}
	}
}

func TestBeginCacheIsBounded(t *testing.T) {
	var cache BeginCache
	for i := range 3 * maxBegun {
		cache.Save(&Attempt{Name: "once/k", RunID: strconv.Itoa(i), seen: new("record")})
		if n := len(cache.values); n > maxBegun {
			t.Fatalf("the cache has %d entries, want at most %d", n, maxBegun)
		}
	}
}
