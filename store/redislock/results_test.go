package redislock_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/redislock"
)

// All results are listed once, from all servers of a Cluster.
func TestKept(t *testing.T) {
	eachClient(t, func(t *testing.T, s *redislock.Store) {
		want := 1500
		for i := range want {
			text := fmt.Sprintf(`{"run":"r","done":true,"by":"%s"}`, t.Name()) + "\n" + strings.Repeat("x", 5000)
			if _, err := s.Swap(t.Context(), fmt.Sprintf("%s/%d", t.Name(), i), "", text, time.Hour); err != nil {
				t.Fatal(err)
			}
		}
		seen := map[string]bool{}
		for r, err := range once.Runs(t.Context(), s) {
			if err != nil {
				t.Fatal(err)
			}
			if left := time.Until(r.Until); r.By == t.Name() {
				if seen[r.Key] || !r.Done || left > time.Hour || left < 50*time.Minute {
					t.Errorf("%+v", r)
				}
				seen[r.Key] = true
			}
		}
		if len(seen) != want || !seen[t.Name()+"/7"] {
			t.Errorf("%d keys, want %d", len(seen), want)
		}
		for range once.Runs(t.Context(), s) {
			break
		}
	})
}
