//go:build integration

package pglock_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/store/pglock"
)

func awaitStalledCommits(t *testing.T, s *pgtest.Server, n int) {
	t.Helper()
	awaitSQL(t, s.URL(), fmt.Sprintf("count(*) = %d FROM pg_stat_activity WHERE wait_event = 'SyncRep'", n))
}

// If a transaction held anything database-wide across its commit, only one would get as far as waiting for the standby.
func TestCommitsForDifferentLocksOverlap(t *testing.T) {
	t.Parallel()
	const names = 3
	type operation func(ctx context.Context, store driver.Store, h *driver.Hold)
	acquireAnother := func(ctx context.Context, store driver.Store, h *driver.Hold) {
		_, _ = store.Acquire(ctx, storetest.Request(h.Name+"/other", h.TTL))
	}
	renew := func(ctx context.Context, store driver.Store, h *driver.Hold) { store.Renew(ctx, []*driver.Hold{h}) }
	release := func(ctx context.Context, store driver.Store, h *driver.Hold) { _ = store.Release(ctx, h, 0) }
	delay := func(ctx context.Context, store driver.Store, h *driver.Hold) { _ = store.Release(ctx, h, time.Minute) }
	breakLock := func(ctx context.Context, store driver.Store, h *driver.Hold) { _ = breakHold(ctx, store, h) }
	for _, tt := range []struct {
		name    string
		ttl     time.Duration
		op      operation
		commits int // how many wait for the standby
	}{
		{"Acquire", driver.DefaultTTL, acquireAnother, 1},
		{"Renew", driver.DefaultTTL, renew, 1},
		{"HandOff", driver.DefaultTTL, release, 1}, // the new holder's
		{"HandOffWithLongTTL", time.Hour, release, 2},
		{"DelayedRelease", driver.DefaultTTL, delay, 1},
		{"DelayedReleaseWithLongTTL", time.Hour, delay, 1},
		{"Break", driver.DefaultTTL, breakLock, 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s, standby := startReplicated(t)
			store := openStore(t, s.URL())
			var holds []*driver.Hold
			for i := range names {
				holds = append(holds, storetest.StartWaiter(t, store, storetest.Request(fmt.Sprint(i), tt.ttl)).Await())
				storetest.StartWaiter(t, store, newRequest(fmt.Sprint(i)))
			}
			awaitSQL(t, s.URL(), fmt.Sprintf("count(*) = %d FROM holdfast_locks WHERE NOT granted", names))
			awaitIdleWaiters(t, s)

			var wg sync.WaitGroup
			defer wg.Wait()
			defer standby.PauseRequests()()
			for i, h := range holds {
				// Only an acquire that finds the token sequence behind the clock takes the sequence's lock.
				awaitSQL(t, s.URL(), "last_value < (date_part('epoch', now()) - 0.12) * 1e6 FROM holdfast_tokens")
				wg.Go(func() { tt.op(t.Context(), store, h) })
				awaitStalledCommits(t, s, (i+1)*tt.commits)
			}
			execute(t, s.URL(), "SET lock_timeout = '5s'", "NOTIFY application")
		})
	}
}

func breakHold(ctx context.Context, store driver.Store, h *driver.Hold) error {
	return store.Break(ctx, &driver.BreakRequest{Name: h.Name, Owner: h.Owner, Limit: h.Limit})
}

// awaitIdleWaiters waits until the waiters of one client are listening, and have stopped polling.
func awaitIdleWaiters(t *testing.T, s *pgtest.Server) {
	t.Helper()
	awaitListeners(t, s, 1)
	awaitSQL(t, s.URL(), `count(*) = 0 FROM pg_stat_activity
		WHERE application_name = 'holdfast' AND state_change > now() - interval '300 ms'`)
}

// Waiters compete with releases for their lock's queue, so a crowd of them must not each wait for the standby.
func TestOnlyGrantsWaitForTheStandby(t *testing.T) {
	t.Parallel()
	s, standby := startReplicated(t)
	store := openStore(t, s.URL())
	alone := storetest.StartWaiter(t, store, storetest.Request("alone", driver.DefaultTTL)).Await()
	h := storetest.StartWaiter(t, store, storetest.Request("job", driver.DefaultTTL)).Await()
	resume := sync.OnceFunc(standby.PauseRequests())
	defer resume()

	leaver := storetest.Request("job", driver.DefaultTTL)
	enqueue(t, store, leaver)
	enqueue(t, store, leaver)
	waiter := storetest.StartWaiter(t, store, newRequest("job"))
	awaitSQL(t, s.URL(), "count(*) = 3 FROM holdfast_locks WHERE name = 'job'")
	must(t, store.Release(t.Context(), &driver.Hold{Request: *leaver}, 0))
	must(t, store.Release(t.Context(), alone, 0))
	must(t, store.Release(t.Context(), h, 0))

	awaitStalledCommits(t, s, 1)
	resume()
	waiter.Await()
}

// enqueue creates or refreshes the queue entry for r, and leaves it behind.
func enqueue(t *testing.T, store driver.Store, r *driver.Request) {
	t.Helper()
	waiting := *r
	waiting.Wait = true
	granted, err := pglock.Enqueue(t.Context(), store, &waiting)
	must(t, err)
	if granted {
		t.Fatalf("%q was granted despite a conflicting hold", r.Name)
	}
}

// A crash can undo a waiter's latest refresh, because that is not flushed.
func TestGrantDoesNotRelyOnLostRefresh(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	store := openStore(t, s.URL())
	h := acquire(t, store, "job")
	waiter := storetest.StartWaiter(t, store, newRequest("job"))
	awaitIdleWaiters(t, s)
	execute(t, s.URL(), "UPDATE holdfast_locks SET expires_at = now() + '10 min' WHERE NOT granted")
	must(t, store.Release(t.Context(), h, 0))

	granted := waiter.Await()
	var seconds float64
	const query = "SELECT date_part('epoch', expires_at - now()) FROM holdfast_locks"
	must(t, connect(t, s.URL()).QueryRow(t.Context(), query).Scan(&seconds))
	if trusted := granted.Deadline(granted.ValidFrom).Sub(driver.Now()); trusted.Seconds() > seconds {
		t.Errorf("the hold is trusted for %v but expires in %.0fs", trusted, seconds)
	}
}

// The server runs a statement only when all of its message has arrived, and then commits without the client's help. So
// a client that vanishes while sending cannot leave a queue locked.
func TestEachRequestIsOneMessage(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	relay := storetest.NewRelay(t, s.Addr())
	var tap messageTap
	relay.SetTap(func() io.Writer { return &tap })
	store := openStore(t, urlFor("postgres", relay.Addr())+"?sslmode=disable")
	tap.take()
	for cycle := range 2 {
		h, err := store.Acquire(t.Context(), newRequest("job"))
		must(t, err)
		must(t, store.Release(t.Context(), h, 0))

		sent := tap.take()
		var kinds string
		for rest := sent; len(rest) > 0; rest = rest[1+binary.BigEndian.Uint32(rest[1:]):] {
			kinds += string(rest[:1])
		}
		if kinds != "QQ" {
			t.Errorf("cycle %d sent messages of the kinds %q, want two queries", cycle, kinds)
		}
		if cycle > 0 && bytes.Contains(sent, []byte("SELECT")) {
			t.Errorf("cycle %d did not use prepared statements: %q", cycle, sent)
		}
	}
}

// On PGlite, all connections share one session, and so its prepared statements.
func TestStatementIsAlreadyPrepared(t *testing.T) {
	t.Parallel()
	must(t, pglock.PrepareTwice(t.Context(), openStore(t, startServer(t).URL())))
}

// A messageTap collects what a client sends.
type messageTap struct {
	mu   sync.Mutex
	sent []byte
}

func (m *messageTap) Write(p []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sent = append(m.sent, p...)
	return len(p), nil
}

func (m *messageTap) take() []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	sent := m.sent
	m.sent = nil
	return sent
}
