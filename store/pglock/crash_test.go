//go:build integration

package pglock_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// A fault ends the server and returns a new client of its successor. Every commit is lost that did not wait, unless a
// later one did.
type fault func() driver.Store

// In each scenario, h holds the lock "job" with the default TTL, and the change in question is the last before the
// fault.
var crashScenarios = map[string]func(t *testing.T, store driver.Store, h *driver.Hold, fail fault){
	"Release": func(t *testing.T, store driver.Store, h *driver.Hold, fail fault) {
		must(t, store.Release(t.Context(), h, 0))
		store = fail()
		// This also shows that the fault does lose what it can.
		if entries := queueOf(t, store); len(entries) != 1 || entries[0].ExpiresIn > driver.DefaultTTL {
			t.Fatalf("the queue is %+v, want the released entry, which expires within the default TTL", entries)
		}
		must(t, store.Release(t.Context(), h, 0))
		wantLaterToken(t, acquire(t, store, "job"), h)
	},
	"ReleaseAndGrant": func(t *testing.T, store driver.Store, h *driver.Hold, fail fault) {
		must(t, store.Release(t.Context(), h, 0))
		next := acquire(t, store, "job")
		wantSoleHolder(t, fail(), next, h)
	},
	"HandOff": func(t *testing.T, store driver.Store, h *driver.Hold, fail fault) {
		waitFor(t, "the client to listen", func() bool { return pglock.Listen(store) })
		waiter := storetest.StartWaiter(t, store, newRequest("job"))
		waitFor(t, "the waiter to join", func() bool { return len(queueOf(t, store)) == 2 })
		must(t, store.Release(t.Context(), h, 0))
		next := waiter.Await()
		wantSoleHolder(t, fail(), next, h)
	},
	"UnconfirmedHandOff": func(t *testing.T, store driver.Store, h *driver.Hold, fail fault) {
		r := newRequest("job")
		enqueue(t, store, r)
		must(t, store.Release(t.Context(), h, 0))
		store = fail()
		if _, err := store.Acquire(t.Context(), r); !errors.Is(err, driver.ErrHeld) {
			t.Errorf("the waiter's Acquire = %v, want ErrHeld, because its grant was lost", err)
		}
	},
	"GrantThatNotifies": func(t *testing.T, store driver.Store, h *driver.Hold, fail fault) {
		r := newRequest("job")
		enqueue(t, store, r)
		must(t, store.Release(t.Context(), h, time.Millisecond))
		waitFor(t, "the delay to end", func() bool { return len(queueOf(t, store)) == 1 })
		next := storetest.StartWaiter(t, store, r).Await()
		wantSoleHolder(t, fail(), next, h)
	},
	"ReleaseAfterLongRenewal": func(t *testing.T, store driver.Store, h *driver.Hold, fail fault) {
		adopted := *h
		adopted.TTL = 24 * time.Hour
		must(t, renew(t, store, &adopted))
		enqueue(t, store, newRequest("job"))
		must(t, store.Release(t.Context(), h, 0))
		wantLost(t, fail(), h)
	},
	"CanceledWaitWithLongTTL": func(t *testing.T, store driver.Store, h *driver.Hold, fail fault) {
		r := newRequest("job")
		enqueue(t, store, r)
		must(t, renew(t, store, h)) // makes the waiter's entry durable
		must(t, store.Release(t.Context(), &driver.Hold{Request: *r}, 0))
		if entries := queueOf(t, fail()); len(entries) != 1 {
			t.Errorf("the queue is %+v, want only the holder", entries)
		}
	},
	"DelayedRelease": func(t *testing.T, store driver.Store, h *driver.Hold, fail fault) {
		enqueue(t, store, newRequest("job"))
		must(t, store.Release(t.Context(), h, time.Hour))
		store = fail()
		wantLost(t, store, h)
		if entries := queueOf(t, store); len(entries) == 0 || entries[0].ExpiresIn < 30*time.Minute {
			t.Errorf("the queue is %+v, want an entry that stays for the delay", entries)
		}
	},
	"Break": func(t *testing.T, store driver.Store, h *driver.Hold, fail fault) {
		enqueue(t, store, newRequest("job"))
		must(t, breakHold(t.Context(), store, h))
		wantLost(t, fail(), h)
	},
	"Result": func(t *testing.T, store driver.Store, h *driver.Hold, fail fault) {
		must(t, store.Release(t.Context(), h, 0))
		runs := 0
		run := func(store driver.Store) {
			runner := newRunner(t, store)
			_, err := once.Do(t.Context(), runner, "payment", func(context.Context) (int, error) {
				runs++
				return runs, nil
			})
			must(t, err)
		}
		run(store)
		run(fail())
		if runs != 1 {
			t.Errorf("the function ran %d times", runs)
		}
	},
}

func TestCrashLosesOnlyPlainReleases(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, setting := range []struct {
		name  string
		start func(*testing.T) (url string, fail fault)
	}{{"Crash", startCrashing}, {"CrashBehindPooler", startCrashingBehindPooler}, {"Promotion", startFailingOver}} {
		for name, scenario := range crashScenarios {
			t.Run(setting.name+"/"+name, func(t *testing.T) {
				url, fail := setting.start(t)
				store := openStore(t, url)
				h := storetest.StartWaiter(t, store, storetest.Request("job", driver.DefaultTTL)).Await()
				scenario(t, store, h, fail)
			})
		}
	}
}

// The record that commits can be lost must itself be durable, even if the request that makes it need not be.
func TestCrashPausesIfWaiterFirstNoticedLazyCommits(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := startServer(t, noBackgroundFlushes...)
	store := openStore(t, s.URL())
	acquire(t, store, "job")
	configure(t, s, "synchronous_commit", "off")
	fail := crashOf(t, s)

	enqueue(t, store, newRequest("job"))
	acquire(t, store, "other")
	storetest.WantPaused(t, fail(), newRequest("other"), "restarted")
}

// These settings leave the WAL writer as the only process that flushes in the background.
var noBackgroundFlushes = []string{"-c", "autovacuum=off", "-c", "bgwriter_lru_maxpages=0"}

func startCrashing(t *testing.T) (url string, fail fault) {
	s := startServer(t, noBackgroundFlushes...)
	return s.URL(), crashOf(t, s)
}

func startCrashingBehindPooler(t *testing.T) (url string, fail fault) {
	s := startServer(t, noBackgroundFlushes...)
	return startPooler(t, s).URL(), crashOf(t, s)
}

func crashOf(t *testing.T, s *pgtest.Server) fault {
	kill := stopWALWriter(t, s)
	return func() driver.Store {
		kill()
		must(t, s.Restart())
		return openStore(t, s.URL())
	}
}

func startFailingOver(t *testing.T) (url string, fail fault) {
	p := &pair{primary: startServer(t, noBackgroundFlushes...)}
	p.standby = startStandby(t, p.primary)
	p.makeSynchronous(t)
	kill := stopWALWriter(t, p.primary)
	return p.primary.URL(), func() driver.Store {
		kill()
		must(t, p.standby.Promote())
		return openStore(t, p.standby.URL())
	}
}

// stopWALWriter keeps the commits that do not wait in the server's memory, where not even a standby gets them. The
// returned function makes the server exit without a flush.
func stopWALWriter(t *testing.T, s *pgtest.Server) (kill func()) {
	t.Helper()
	conn := connect(t, s.URL())
	var pid int
	isAsleep := func() bool {
		const query = "SELECT pid FROM pg_stat_activity WHERE lower(wait_event) = 'walwritermain'"
		return conn.QueryRow(t.Context(), query).Scan(&pid) == nil
	}
	// While it is awake, the writer may hold a lock that every commit needs.
	waitFor(t, "the WAL writer to stop in its sleep", func() bool {
		if !isAsleep() {
			return false
		}
		must(t, syscall.Kill(pid, syscall.SIGSTOP))
		if isAsleep() {
			return true
		}
		must(t, syscall.Kill(pid, syscall.SIGCONT))
		return false
	})
	kill = sync.OnceFunc(func() {
		must(t, s.Signal(syscall.SIGQUIT))
		_ = syscall.Kill(pid, syscall.SIGKILL)
		waitFor(t, "the server to exit", s.Exited)
	})
	t.Cleanup(kill)
	return kill
}

// queueOf returns the holders and waiters of the lock "job".
func queueOf(t *testing.T, store driver.Store) (entries []driver.Contender) {
	t.Helper()
	for lock, err := range store.List(t.Context(), "job", true) {
		must(t, err)
		entries = slices.Concat(lock.Holders, lock.Waiters)
	}
	return entries
}

func wantLost(t *testing.T, store driver.Store, h *driver.Hold) {
	t.Helper()
	if err := renew(t, store, h); !errors.Is(err, driver.ErrLost) {
		t.Errorf("Renew of the old hold = %v, want ErrLost", err)
	}
}

// wantSoleHolder checks that h has replaced the previous hold, and that the next grant has a later token still.
func wantSoleHolder(t *testing.T, store driver.Store, h, previous *driver.Hold) {
	t.Helper()
	wantLaterToken(t, h, previous)
	// This comes first, because any acquire would repeat a lost grant to an entry that is still in the queue.
	must(t, renew(t, store, h))
	wantLost(t, store, previous)
	wantHeld(t, store, "job")
	must(t, store.Release(t.Context(), h, 0))
	wantLaterToken(t, acquire(t, store, "job"), h)
}

func newRunner(t *testing.T, store driver.Store) *once.Runner {
	t.Helper()
	locks := storetest.NewClient(t, store, nil)
	results, err := once.ResultsOf(t.Context(), store)
	must(t, err)
	return &once.Runner{Locks: locks, Results: results}
}
