//go:build integration

package mysqllock_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// leaveUncommitted runs statements in a transaction that stays open until the test ends, as a SQL console would.
func (s *server) leaveUncommitted(t *testing.T, statements ...string) {
	t.Helper()
	tx, err := s.admin.BeginTx(t.Context(), nil)
	must(t, err)
	t.Cleanup(func() { _ = tx.Rollback() })
	for _, statement := range statements {
		_, err := tx.ExecContext(t.Context(), statement)
		must(t, err)
	}
}

// An uncommitted DELETE costs a client only the lock that it names.
func testBlockedRowLosesOneLock(t *testing.T, s *server) {
	client := storetest.NewClient(t, open(t, s.url("lease")), nil)
	leases := make([]*holdfast.Lease, 20)
	for i := range leases {
		var err error
		leases[i], err = client.Acquire(t.Context(), fmt.Sprint("job", i), holdfast.TTL(5*time.Second))
		must(t, err)
	}
	acquire(t, open(t, s.url("lease")), request("k")) // bounds the gap in which the DELETE also blocks new entries
	s.leaveUncommitted(t, "DELETE FROM holdfast_locks WHERE name = 'job9'",
		"DELETE FROM holdfast_queue WHERE name = 'job9'")
	<-leases[9].Context().Done()
	outlast(t, s, 2*time.Second)
	for i, lease := range leases {
		if i != 9 {
			must(t, lease.Release())
		}
	}
}

func testBlockedRowAmongThousand(t *testing.T, s *server) {
	store := open(t, s.url("lease"))
	holds := make([]*driver.Hold, 1000)
	for i := range holds {
		var err error
		holds[i], err = store.Acquire(t.Context(), request(fmt.Sprint("job", i)))
		must(t, err)
	}
	s.leaveUncommitted(t, "DELETE FROM holdfast_queue WHERE name = 'job9'")
	ctx, cancel := context.WithTimeout(t.Context(), driver.DefaultTTL)
	defer cancel()
	for i, err := range store.Renew(ctx, holds) {
		if i == 9 {
			storetest.WantErrorText(t, err, driver.ErrUnavailable, "uncommitted transaction")
		} else {
			must(t, err)
		}
	}
}

// runningSQL selects the statements that are running in a test's database.
const runningSQL = "information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID() AND info IS NOT NULL"

// The server gives up on a blocked acquire before the client does, even on a pool with the default timeouts.
func testBlockedStatementsEnd(t *testing.T, s *server) {
	stores := []driver.Store{open(t, s.url("lease")), wrap(t, s.admin)}
	must(t, stores[0].Release(t.Context(), acquire(t, stores[0], request("job")), 0))
	s.leaveUncommitted(t, "DELETE FROM holdfast_locks WHERE name = 'job'")
	for _, store := range stores {
		_, err := store.Acquire(t.Context(), request("job"))
		storetest.WantErrorText(t, err, driver.ErrRefused, "uncommitted transaction")
		must(t, store.Release(t.Context(), acquire(t, store, request("other")), 0))
	}
	waitFor(t, "the server to be idle", func() bool { return s.count(t, runningSQL) == 0 })
}

// While commits wait for a replica that is missing, further acquires do not leave more threads in the server, and
// no renewal is confirmed.
func TestStalledCommitsDoNotPileUp(t *testing.T) {
	tier.Slow(t)
	forEachFlavor(t, func(t *testing.T, f flavor) {
		s := f.start(t, "--log-bin=binlog")
		store := open(t, s.url("lease"))
		prefix := "SET GLOBAL rpl_semi_sync_master_"
		if !s.MariaDB {
			s.exec(t, "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'")
			prefix = "SET GLOBAL rpl_semi_sync_source_"
		}
		s.exec(t, prefix+"timeout = 3600000", prefix+"enabled = ON")

		_, err := store.Acquire(t.Context(), request("first"))
		storetest.WantErrorText(t, err, driver.ErrUnavailable, "")
		// On a busy machine, the call may have spent much of its timeout on the way to its commit.
		waitFor(t, "the commit to count as stalled", func() bool { return s.count(t, runningSQL+" AND time >= 2") > 0 })
		for i := range 20 {
			_, err := store.Acquire(t.Context(), request(fmt.Sprint("job", i)))
			storetest.WantErrorText(t, err, driver.ErrRefused, "not completing commits")
		}
		// The server lists a statement for a moment after sending its result, so the last check for stalled commits may
		// still be there. Waiting cannot hide a second commit, which would never end.
		waitFor(t, "only the first commit to be running", func() bool { return s.count(t, runningSQL) == 1 })

		s.exec(t, prefix+"enabled = OFF")
		waitFor(t, "the commit to finish", func() bool { return s.count(t, runningSQL) == 0 })
		h := acquire(t, store, request("last"))

		// An entry that lasts long enough already is no proof, because InnoDB shows a commit before it has flushed it.
		h.TTL /= 2
		must(t, storetest.Renew(t, store, h))
		s.exec(t, prefix+"enabled = ON")
		defer s.exec(t, prefix+"enabled = OFF")
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		storetest.WantErrorText(t, store.Renew(ctx, []*driver.Hold{h})[0], driver.ErrUnavailable, "")
	})
}
