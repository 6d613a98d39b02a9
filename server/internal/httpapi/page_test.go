package httpapi

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"

	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/quota"
)

func TestPagerScansOncePerWindow(t *testing.T) {
	const count = 1000
	p := &pager[string]{
		meter: quota.New(&quota.Options{Log: slog.New(slog.DiscardHandler)}),
		key:   func(s *string) string { return *s },
		size:  func(*string) int { return maxWindowSize / 256 },
	}
	scans := 0
	scan := func(yield func(string, error) bool) {
		scans++
		for _, i := range rand.Perm(count) {
			if !yield(fmt.Sprintf("%04d", i), nil) {
				return
			}
		}
	}
	listed := 0
	for q := (&listQuery{Limit: count}); ; {
		entries, next, err := p.page(t.Context(), auth.Local, q, scan)
		if err != nil {
			t.Fatal(err)
		}
		for _, entry := range entries {
			if want := fmt.Sprintf("%04d", listed); entry != want {
				t.Fatalf("got entry %s, want %s", entry, want)
			}
			listed++
		}
		if next == "" {
			break
		}
		q.Cursor = next
	}
	if listed != count || scans != 4 {
		t.Errorf("listed %d entries in %d scans, want %d in 4", listed, scans, count)
	}
}
