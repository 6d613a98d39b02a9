//go:build integration

package redislock_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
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

func TestListReportsPauseWithoutWriting(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	s := mustOpen(t, server.URL())
	must(t, storetest.RetryRelease(t, s, storetest.AwaitGrant(t, s, lease("a"))))
	storetest.WantListedPause(t, s, "job", false)
	stranger, err := open(goRedis+server.URL(), 0) // has made no call, and so has no loss to report
	must(t, err)
	defer stranger.Close()

	mustDo(t, server, "FLUSHDB")
	storetest.WantListedPause(t, s, "job", true) // whether or not its heartbeat has reported the loss yet
	_, err = s.Acquire(t.Context(), lease("b"))
	wantError(t, "Acquire", err, driver.ErrPaused)
	must(t, s.Close())
	changes := server.Info("rdb_changes_since_last_save")
	storetest.WantListedPause(t, stranger, "job", true)
	if now := server.Info("rdb_changes_since_last_save"); now != changes {
		t.Errorf("the listing has raised the number of changes from %s to %s", changes, now)
	}
	storetest.WantListedPause(t, openAtOnce(t, server), "job", false)
}

func TestListReportsPauseOfAnyShard(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := started[*redistest.Cluster](t)(redistest.StartCluster(true))
	s := mustOpen(t, c.URL()+"?grace=1s")
	paused := func(prefix string, exact bool) (found bool) {
		for info, err := range s.List(t.Context(), prefix, exact) {
			must(t, err)
			found = info.Pause != nil
		}
		return found
	}
	names := strings.Fields("a b c d e f g h i j k l")
	for _, name := range names { // a shard's pause begins with its first call
		r := lease("holder")
		r.Name = name
		if h, err := s.Acquire(t.Context(), r); err == nil {
			must(t, storetest.RetryRelease(t, s, h))
		}
	}
	storetest.WaitFor(t, "the first pause to end", func() bool { return !paused("", false) })

	mustDo(t, c.Primaries[1], "FLUSHALL")
	if !paused("", false) {
		t.Error("a scan misses the pause")
	}
	affected := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !paused(name, true) })
	if len(affected) == 0 || len(affected) == len(names) {
		t.Errorf("lookups report a pause for %q, want only the locks of one shard", affected)
	}

	// A client drops a connection after a READONLY error, and the next request on it may fail.
	for _, replica := range c.Replicas {
		if n := replica.Info("errorstat_READONLY"); n != "" {
			t.Errorf("a replica has rejected scans: %s", n)
		}
	}
}
