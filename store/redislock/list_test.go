//go:build integration

package redislock_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestListRunsNoScriptPerUncontendedLock(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	s := mustOpen(t, server.URL())
	const locks = 500
	for i := range locks {
		r := request("a")
		r.Name = fmt.Sprint("job", i)
		r.Label = "two words"
		r.Limit = []int{driver.ExclusiveLimit, driver.SharedLimit, 5}[i%3]
		_, err := s.Acquire(t.Context(), r)
		must(t, err)
	}
	mustAcquire(t, s, "a")
	enqueue(t, s, "b")
	mustDo(t, server, "CONFIG", "RESETSTAT")

	var listed []driver.LockInfo
	for info, err := range s.List(t.Context(), "", false) {
		must(t, err)
		listed = append(listed, info)
	}
	_, stats, _ := strings.Cut(mustDo(t, server, "INFO", "commandstats"), "cmdstat_evalsha:")
	var scripts int
	_, _ = fmt.Sscanf(stats, "calls=%d", &scripts)
	if len(listed) != locks+1 || scripts > 10 {
		t.Errorf("%d locks were listed with %d scripts, want %d with a few", len(listed), scripts, locks+1)
	}

	// An exact lookup always runs the script, and must agree. Age and ExpiresIn change meanwhile, but not their sum.
	same := func(a, b driver.Contender) bool {
		drift := (a.Age + a.ExpiresIn - b.Age - b.ExpiresIn).Abs()
		a.Age = b.Age
		a.ExpiresIn = b.ExpiresIn
		return a == b && drift < a.TTL/100
	}
	for _, got := range listed {
		for want, err := range s.List(t.Context(), got.Name, true) {
			must(t, err)
			if !slices.EqualFunc(got.Holders, want.Holders, same) || !slices.EqualFunc(got.Waiters, want.Waiters, same) {
				t.Fatalf("List reports %+v, but a lookup %+v", got, want)
			}
		}
	}
}
