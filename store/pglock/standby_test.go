//go:build integration

package pglock_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/sqlrow"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// startRelayedStandby starts an asynchronous standby that receives the WAL through the returned relay.
func startRelayedStandby(t *testing.T, primary *pgtest.Server) (*pgtest.Server, *testserver.Relay) {
	t.Helper()
	standby, relay := startStandby(t, primary), storetest.NewRelay(t, primary.Addr())
	configure(t, standby, "primary_conninfo", urlFor("postgres", relay.Addr())+"?application_name=relayed")
	awaitStreaming(t, primary, "application_name = 'relayed'")
	return standby, relay
}

// awaitStreaming waits until the primary's only standby meets the condition and has everything.
func awaitStreaming(t testing.TB, primary *pgtest.Server, condition string) {
	t.Helper()
	awaitSQL(t, primary.URL(), `coalesce(bool_and(state = 'streaming' AND replay_lsn IS NOT NULL
		AND flush_lsn >= pg_current_wal_flush_lsn() AND `+condition+`), false) FROM pg_stat_replication`)
}

func writeResult(ctx context.Context, results once.ResultStore) error {
	_, err := results.CompareAndSwap(ctx, driver.NewOwner(), "", "value", time.Hour)
	return err
}

// wantWait checks whether a write waits for a standby that is stalled. A write that does gives it 5 seconds.
func wantWait(t *testing.T, results once.ResultStore, want bool) {
	t.Helper()
	limit := 4500 * time.Millisecond
	if want {
		limit = time.Second
	}
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	if err := writeResult(ctx, results); errors.Is(err, driver.ErrUnavailable) != want || !want && err != nil {
		t.Errorf("CompareAndSwap = %v; want it to wait for the standby: %t", err, want)
	}
}

func TestResultSurvivesPromotionOfLaggingStandby(t *testing.T) {
	t.Parallel()
	primary := startServer(t)
	runner := openRunner(t, primary.URL()) // before there is a standby
	appResults, err := once.NewSQLStore(t.Context(), openDB(t, primary.URL()))
	must(t, err)
	standby, relay := startRelayedStandby(t, primary)

	relay.SetLatency(300 * time.Millisecond)
	wantResult(t, runner, "own", "paid", "paid")
	wantResult(t, &once.Runner{Locks: runner.Locks, Results: appResults}, "application", "paid", "paid")
	defer relay.PauseResponses()()
	primary.Close()
	must(t, standby.Promote())

	promoted := openRunner(t, standby.URL()+"?grace=0&accept=lost-locks")
	wantResult(t, promoted, "own", "paid twice", "paid")
	wantResult(t, promoted, "application", "paid twice", "paid")
}

func TestStalledStandbyIsGivenUpWithoutOutage(t *testing.T) {
	t.Parallel()
	primary := startServer(t)
	_, relay := startRelayedStandby(t, primary)
	runner := openRunner(t, primary.URL())
	async := openRunner(t, primary.URL()+"?replication=async")
	wantWarning(t, async.Locks.Store(), "replication=async")
	ofOption, err := pglock.NewFromDB(t.Context(), openDB(t, primary.URL()), pglock.AsyncReplication())
	must(t, err)
	defer ofOption.Close()
	wantWarning(t, ofOption, "replication=async")
	defer relay.PauseResponses()()

	wantWait(t, async.Results, false)
	// A failover loses the result of a transaction only together with its work.
	tx, err := openDB(t, primary.URL()).BeginTx(t.Context(), nil)
	must(t, err)
	_, err = once.Tx(t.Context(), runner, sqlrow.Postgres(tx), "tx", returning("done"))
	must(t, errors.Join(err, tx.Commit()))

	start := time.Now()
	var crowd sync.WaitGroup
	for range storetest.CrowdSize {
		crowd.Go(func() {
			step := func() error { return writeResult(t.Context(), runner.Results) }
			if err := runner.Results.Admit(t.Context(), driver.RequestTimeout, step); driver.IsOutage(err) {
				t.Errorf("a write reported an outage: %v", err)
			}
		})
	}
	crowd.Wait()
	if took := time.Since(start); took < 5*time.Second {
		t.Errorf("the standby was given up after %v, want 5s", took)
	}
	wantWait(t, runner.Results, false)
}

func TestUserNeedsSlotOrGrantToWaitForStandby(t *testing.T) {
	t.Parallel()
	primary := startServer(t)
	standby, relay := startRelayedStandby(t, primary)
	for _, user := range []string{"plain", "monitor"} {
		execute(t, primary.URL(), "CREATE ROLE "+user+" LOGIN")
		createStore(t, primary, urlFor(user, primary.Addr()))
	}
	warnings := func(user string) string {
		return strings.Join(openStore(t, urlFor(user, primary.Addr())).Info().Warnings, "\n")
	}
	_, grant, _ := strings.Cut(warnings("monitor"), "to run: ")
	execute(t, primary.URL(), grant)
	plain, monitor := openRunner(t, urlFor("plain", primary.Addr())), openRunner(t, urlFor("monitor", primary.Addr()))
	wantWarning(t, plain.Locks.Store(), "pg_read_all_stats")

	resume := relay.PauseResponses()
	wantWait(t, plain.Results, false)
	wantWait(t, monitor.Results, true)
	resume()

	execute(t, primary.URL(), "SELECT pg_create_physical_replication_slot('standby')")
	configure(t, standby, "primary_slot_name", "standby")
	awaitStreaming(t, primary, "pid IN (SELECT active_pid FROM pg_replication_slots)")
	// A standby that delays its replay still flushes the WAL at once, and replays all of it when it is promoted.
	configure(t, standby, "recovery_min_apply_delay", "1h")
	wantWait(t, plain.Results, false)
	resume = relay.PauseResponses()
	wantWait(t, plain.Results, true)
	resume()
	if all := warnings("plain") + warnings("monitor"); strings.Contains(all, "results") {
		t.Errorf("users who can see the standby have the warnings %q", all)
	}

	execute(t, primary.URL(), "REVOKE EXECUTE ON FUNCTION pg_current_wal_flush_lsn FROM PUBLIC")
	blind := openRunner(t, urlFor("plain", primary.Addr()))
	wantWarning(t, blind.Locks.Store(), "pg_current_wal_flush_lsn")
	wantWait(t, blind.Results, false)
}

// Each of these readers of the WAL starts to stream, and then confirms nothing.
func TestResultsDoNotWaitForOtherReadersOfWAL(t *testing.T) {
	t.Parallel()
	s := startServer(t, "-c", "wal_level=logical")
	execute(t, s.URL(), "CREATE ROLE plain LOGIN", "CREATE PUBLICATION changes",
		"SELECT pg_create_logical_replication_slot('logical', 'pgoutput')",
		"SELECT pg_create_physical_replication_slot('unused', true)")
	createStore(t, s, urlFor("plain", s.Addr()))
	var lsn string
	must(t, connect(t, s.URL()).QueryRow(t.Context(), "SELECT pg_current_wal_flush_lsn()::text").Scan(&lsn))
	stream := func(query, command string) {
		connect(t, s.URL()+query).PgConn().Exec(context.WithoutCancel(t.Context()), command)
	}
	stream("?replication=database",
		"START_REPLICATION SLOT logical LOGICAL 0/0 (proto_version '1', publication_names 'changes')")
	for _, name := range []string{"pg_receivewal", "barman_receive_wal", "pg_basebackup"} {
		execute(t, s.URL(), "SELECT pg_create_physical_replication_slot('"+name+"', true)")
		stream("?replication=true&application_name="+name, "START_REPLICATION SLOT "+name+" PHYSICAL "+lsn)
	}
	awaitSQL(t, s.URL(), "count(*) = 4 FROM pg_replication_slots WHERE active")
	plain := openRunner(t, urlFor("plain", s.Addr()))
	wantWait(t, plain.Results, false)
	if warnings := fmt.Sprint(plain.Locks.Store().Info().Warnings); strings.Contains(warnings, "results") {
		t.Errorf("warnings = %s, want none about results", warnings)
	}

	// Only a user who can see the replay position recognizes an archiver with another name.
	execute(t, s.URL(), "SELECT pg_create_physical_replication_slot('archive', true)")
	stream("?replication=true&application_name=archive", "START_REPLICATION SLOT archive PHYSICAL "+lsn)
	awaitSQL(t, s.URL(), "count(*) = 5 FROM pg_replication_slots WHERE active")
	wantWait(t, openRunner(t, s.URL()).Results, false)
}

// BenchmarkFirstRun measures once.Do for a new key, on a server with or without an asynchronous standby.
func BenchmarkFirstRun(b *testing.B) {
	for _, standbys := range []int{0, 1} {
		for _, replication := range []string{"sync", "async"} {
			b.Run(fmt.Sprintf("standbys=%d/replication=%s", standbys, replication), func(b *testing.B) {
				s := startServer(b)
				if standbys > 0 {
					startStandby(b, s)
					awaitStreaming(b, s, "true")
				}
				runner := openRunner(b, s.URL()+"?replication="+replication)
				for b.Loop() {
					_, err := once.Do(b.Context(), runner, driver.NewOwner(), returning("receipt"))
					must(b, err)
				}
			})
		}
	}
}
