package resultstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/sqldialect"
)

const (
	// standbyPatience is how long a standby may lack a write before it is given up.
	standbyPatience = 5 * time.Second

	// standbyProbation replaces standbyPatience for a standby that was given up and has since received the write that it
	// missed. It may still be as far behind as before.
	standbyProbation = 2 * time.Second
)

// asyncStandbys is the FROM clause for the connected servers that a failover may promote without the latest commits.
// With synchronous replication there are none, because a commit has waited for the standby that may be promoted.
//
// Only a logical replica has a database. Programs that archive or back up the WAL report no replay position, but that
// column is hidden from most users, who have to go by the name.
const asyncStandbys = `
FROM pg_stat_get_wal_senders() AS sender, pg_stat_get_activity(sender.pid) AS peer
WHERE current_setting('synchronous_standby_names') = '' AND peer.datid IS NULL
	AND peer.application_name !~ 'receive_{0,1}wal|basebackup|streaming_backup'
	AND (sender.state IS NULL OR sender.state = 'streaming' AND sender.replay_lsn IS NOT NULL)`

// standbysSQL returns each standby's sender, the position in the WAL up to which it has flushed or NULL if that is
// hidden, and the primary's position. Only pg_read_all_stats can see the position of a standby without a slot.
const standbysSQL = sqldialect.OnPrimary + `
SELECT sender.pid, (` + standbyPosition + ` - '0/0')::bigint, (pg_current_wal_flush_lsn() - '0/0')::bigint` +
	asyncStandbys

const standbyPosition = `coalesce(sender.flush_lsn,
	(SELECT restart_lsn FROM pg_replication_slots WHERE active_pid = sender.pid))`

// HasHiddenStandby is a condition that holds if PostgreSQL has a standby for which the user's results cannot wait.
const HasHiddenStandby = "EXISTS (SELECT" + asyncStandbys + " AND " + standbyPosition + " IS NULL)"

// MayFindStandbys is a condition that holds if the user may run the other SQL of this file, as any can by default.
const MayFindStandbys = `(SELECT has_table_privilege('pg_replication_slots', 'SELECT') AND count(*) = 4 FROM pg_proc
	WHERE proname IN ('pg_stat_get_wal_senders', 'pg_stat_get_activity', 'pg_get_replication_slots',
			'pg_current_wal_flush_lsn')
		AND pronamespace = 'pg_catalog'::regnamespace AND has_function_privilege(oid, 'EXECUTE'))`

var errUnconfirmed = fmt.Errorf("%w: a standby has not confirmed the write yet", driver.ErrRefused)

// trackStandbys makes writes wait for PostgreSQL's asynchronous standbys, if the user is allowed to look for them.
func (s *SQL) trackStandbys(ctx context.Context) error {
	var allowed bool
	err := s.db.QueryRowContext(ctx, sqldialect.OnPrimary+"SELECT "+MayFindStandbys).Scan(&allowed)
	if allowed {
		s.standbys = &lagTracker{missing: map[int]missingWrite{}}
	}
	return err
}

// A writeConn runs the statements of one swap, and notes whether the server has a standby that may lack their write.
// The question is part of the write, so it costs no round trip, and finds a standby that has just connected.
type writeConn struct {
	sqlConn
	hasStandby bool
}

// write runs a statement that ends with a RETURNING clause, and reports whether it affected a row.
func (c *writeConn) write(ctx context.Context, statement string, args ...any) (bool, error) {
	row := c.QueryRowContext(ctx, statement+", EXISTS (SELECT"+asyncStandbys+")", args...)
	err := row.Scan(new(string), &c.hasStandby)
	if errors.Is(err, sql.ErrNoRows) {
		return false, nil
	}
	return err == nil, err
}

// awaitStandbys blocks until every standby has what the server of conn has committed so far, or has been given up.
func (s *SQL) awaitStandbys(ctx context.Context, conn sqlConn) error {
	var target int64
	backoff := retry.Backoff{Min: 250 * time.Microsecond, Max: 20 * time.Millisecond}
	for start := time.Now(); ; {
		positions, primary, err := readStandbys(ctx, conn)
		if err != nil && ctx.Err() != nil { // the server has just committed the write, so this is no outage
			return fmt.Errorf("%w: %w", errUnconfirmed, ctx.Err())
		}
		if err != nil {
			return err
		}
		if target == 0 {
			target = primary
		}
		if !s.standbys.mustWait(positions, target, time.Now()) || time.Since(start) > standbyPatience {
			return nil
		}
		s.NoteProgress()
		backoff.Sleep(ctx) // if ctx is done, the next query says so
	}
}

// readStandbys returns the position of each standby that shows it, by its sender's process ID, and the primary's.
func readStandbys(ctx context.Context, conn sqlConn) (positions map[int]int64, primary int64, _ error) {
	rows, err := conn.QueryContext(ctx, standbysSQL)
	if err != nil {
		return nil, 0, err
	}
	defer rows.Close() //nolint:errcheck // reported by rows.Err
	positions = map[int]int64{}
	for rows.Next() {
		var sender int
		var position sql.NullInt64
		if err := rows.Scan(&sender, &position, &primary); err != nil {
			return nil, 0, err
		}
		if position.Valid {
			positions[sender] = position.Int64
		}
	}
	return positions, primary, rows.Err()
}

// A lagTracker decides which standbys are still worth waiting for. It is safe for concurrent use.
type lagTracker struct {
	mu      sync.Mutex
	missing map[int]missingWrite // by the process ID of the standby's sender
}

// A missingWrite is the oldest write that a standby is known to lack.
type missingWrite struct {
	position int64
	since    time.Time
	patience time.Duration
}

// mustWait reports whether a standby with one of the given positions lacks target, and has not been given up.
func (t *lagTracker) mustWait(positions map[int]int64, target int64, now time.Time) (wait bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.missing, func(sender int, _ missingWrite) bool {
		_, connected := positions[sender]
		return !connected
	})
	for sender, position := range positions {
		oldest, isBehind := t.missing[sender]
		patience := standbyPatience
		if isBehind && position >= oldest.position {
			if now.Sub(oldest.since) > standbyPatience {
				patience = standbyProbation
			}
			delete(t.missing, sender)
			isBehind = false
		}
		if position >= target {
			continue
		}
		if !isBehind {
			oldest = missingWrite{position: target, since: now, patience: patience}
			t.missing[sender] = oldest
		}
		wait = wait || now.Sub(oldest.since) < oldest.patience
	}
	return wait
}
