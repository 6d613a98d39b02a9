//go:build integration

package pglock_test

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/pgtest"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// A pair is a primary and its standby. Clients connect through a relay that follows the primary.
type pair struct {
	primary, standby *pgtest.Server
	relay            *testserver.Relay
}

func startPair(t *testing.T) *pair {
	t.Helper()
	p := &pair{primary: startServer(t)}
	p.standby = startStandby(t, p.primary)
	p.relay = startRelay(t, p.primary)
	return p
}

func (p *pair) url(query string) string { return urlFor("postgres", p.relay.Addr()) + "?" + query }

// catchUp waits until the standby has every write so far.
func (p *pair) catchUp(t *testing.T) {
	t.Helper()
	var lsn string
	const flush = "SELECT pg_logical_emit_message(true, '', '')::text"
	check(t, connect(t, p.primary.URL()).QueryRow(t.Context(), flush).Scan(&lsn))
	awaitSQL(t, p.standby.URL(), "pg_last_wal_replay_lsn() >= '"+lsn+"'")
}

// stall makes the standby miss every write from now on.
func (p *pair) stall(t *testing.T) {
	t.Helper()
	p.catchUp(t)
	configure(t, p.standby, "primary_conninfo", "")
	awaitSQL(t, p.standby.URL(), "count(*) = 0 FROM pg_stat_wal_receiver")
}

// failOver stops the primary abruptly and promotes the standby, which becomes p.primary.
func (p *pair) failOver(t *testing.T) {
	t.Helper()
	p.primary.Close()
	check(t, p.standby.Promote())
	p.relay.SetTarget(p.standby.Addr())
	p.primary = p.standby
	p.standby = nil
}

// makeSynchronous makes the primary's commits wait for the standby.
func (p *pair) makeSynchronous(t *testing.T) {
	t.Helper()
	configure(t, p.primary, "synchronous_standby_names", "*")
	awaitSQL(t, p.primary.URL(), "count(*) = 1 FROM pg_stat_replication WHERE sync_state = 'sync'")
}

// configure changes a setting of a running server.
func configure(t *testing.T, s *pgtest.Server, name, value string) {
	t.Helper()
	execute(t, s.URL(), fmt.Sprintf("ALTER SYSTEM SET %s = '%s'", name, value), "SELECT pg_reload_conf()")
	awaitSQL(t, s.URL(), fmt.Sprintf("current_setting('%s') = '%s'", name, value))
}

// crashBackend kills one server process. The postmaster survives, but ends every session and runs crash recovery.
func crashBackend(t *testing.T, s *pgtest.Server) {
	t.Helper()
	victim := connect(t, s.URL())
	witness := connect(t, s.URL())
	check(t, syscall.Kill(int(victim.PgConn().PID()), syscall.SIGKILL))
	eventually(t, "the sessions to end", func() bool { return witness.Ping(t.Context()) != nil })
	eventually(t, "crash recovery", func() bool {
		conn, err := pgx.Connect(t.Context(), s.URL())
		return err == nil && conn.Close(t.Context()) == nil
	})
}

func restartCleanly(t *testing.T, s *pgtest.Server) {
	t.Helper()
	check(t, s.Signal(syscall.SIGINT))
	eventually(t, "the server to shut down", s.Exited)
	check(t, s.Restart())
}

// shortRequest returns a request that every grace period allows.
func shortRequest(name string) *driver.Request {
	r := newRequest(name)
	r.TTL = time.Second
	return r
}

// attempt returns the first result of acquiring r that is not an outage.
func attempt(t *testing.T, store driver.Store, r *driver.Request) (h *driver.Hold, err error) {
	t.Helper()
	eventually(t, "a response to an acquire", func() bool {
		h, err = store.Acquire(t.Context(), r)
		return !driver.IsOutage(err)
	})
	return h, err
}

// wantPaused checks that r is refused because the server was promoted or restarted, and returns the remaining time.
func wantPaused(t *testing.T, store driver.Store, r *driver.Request, cause string) time.Duration {
	t.Helper()
	_, err := attempt(t, store, r)
	paused, ok := errors.AsType[*driver.PausedError](err)
	if !ok || !strings.Contains(paused.Reason, cause) || paused.Remaining <= 0 {
		t.Fatalf("Acquire(%q) = %v, want a pause because the server was %s", r.Name, err, cause)
	}
	return paused.Remaining
}

func wantNoPause(t *testing.T, store driver.Store) {
	t.Helper()
	_, err := attempt(t, store, shortRequest(driver.NewOwner()))
	check(t, err)
}

func endPause(t *testing.T, s *pgtest.Server) {
	t.Helper()
	execute(t, s.URL(), "UPDATE holdfast_epoch SET open_at = now()")
}

// lossyFaults make the server forget a lock that is acquired between their two steps.
var lossyFaults = []struct {
	name, query   string
	before, after func(*pair, *testing.T)
}{
	{"Lease/LaggingStandby", "mode=lease", (*pair).stall, (*pair).failOver},
	{"Session/LaggingStandby", "mode=session", (*pair).stall, (*pair).failOver},
	{"Session/SynchronousStandby", "mode=session", (*pair).makeSynchronous, (*pair).failOver},
	{"Session/Crash", "mode=session", (*pair).catchUp, func(p *pair, t *testing.T) { check(t, p.primary.Restart()) }},
	{"Session/BackendCrash", "mode=session", (*pair).catchUp, func(p *pair, t *testing.T) { crashBackend(t, p.primary) }},
	{"Session/Restart", "mode=session", (*pair).catchUp, func(p *pair, t *testing.T) { restartCleanly(t, p.primary) }},
}

// testOneHolder checks that a rival gets a forgotten lock only after its holder's deadline, and within the given time
// of the fault. The parameters are appended to each URL.
func testOneHolder(t *testing.T, parameters string, within time.Duration) {
	for _, fault := range lossyFaults {
		t.Run(fault.name, func(t *testing.T) {
			t.Parallel()
			p := startPair(t)
			holder := openStore(t, p.url(fault.query+parameters))
			fault.before(p, t)
			r := newRequest("job")
			_, longest := new(holder.Info()).TTLRange()
			r.TTL = min(longest, driver.DefaultTTL)
			h := startWaiter(t, holder, r)()
			fault.after(p, t)

			start := time.Now()
			rival, err := pglock.Open(t.Context(), urlFor("postgres", p.primary.Addr())+"?"+fault.query+parameters, nil)
			check(t, err)
			t.Cleanup(func() { _ = rival.Close() })
			lease, err := rival.Acquire(t.Context(), "job", holdfast.Wait(within))
			check(t, err)
			if overlap := h.Deadline(h.ValidFrom).Sub(driver.Now()); overlap > 0 {
				t.Errorf("the lock has two holders for %v", overlap)
			}
			if token := lease.Token() >> 8; token <= h.Token { // the client appends 8 bits
				t.Errorf("token %d follows %d", token, h.Token)
			}
			t.Logf("grants resumed after %v", time.Since(start))
		})
	}
}

func TestOneHolderThroughRestartsAndFailovers(t *testing.T) {
	t.Parallel()
	testOneHolder(t, "&grace=3s", testserver.WaitTimeout)
}
