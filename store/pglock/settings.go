package pglock

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/resultstore"
)

// settings say whether and why the server can lose locks and results.
type settings struct {
	version                           int
	noFsync, lazyCommits, remoteWrite bool

	asynchronous   bool   // an ordinary restart or promotion can lose locks
	hasStandbys    bool   // a standby that is not connected shows only if it has a replication slot
	standbyWarning string // see checkStandbys
}

func (c *settings) lagging() bool { return c.asynchronous && c.hasStandbys }

// Neon turns fsync off, because each commit waits for its storage service, which is the standby "walproposer".
const serverSQL = onPrimary + `
SELECT current_setting('server_version_num')::int / 10000,
	current_setting('fsync') = 'off' AND (current_setting('synchronous_standby_names') <> 'walproposer'
		OR current_setting('synchronous_commit') IN ('off', 'local')),
	current_setting('synchronous_commit') = 'off',
	current_setting('synchronous_standby_names') = '' OR current_setting('synchronous_commit') IN ('off', 'local'),
	current_setting('synchronous_standby_names') <> '' AND current_setting('synchronous_commit') = 'remote_write',
	EXISTS (SELECT FROM pg_stat_replication) OR EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical')`

func (s *store) readSettings(ctx context.Context, conn *pgx.Conn) (*settings, error) {
	var c settings
	row := conn.QueryRow(ctx, serverSQL)
	err := row.Scan(&c.version, &c.noFsync, &c.lazyCommits, &c.asynchronous, &c.remoteWrite, &c.hasStandbys)
	if err == nil && c.lagging() {
		c.standbyWarning, err = s.checkStandbys(ctx, conn)
	}
	return &c, err
}

// checkStandbys returns a warning if results will not wait for an asynchronous standby. That is no reason for a
// refusal, because the standby may only serve reads.
func (s *store) checkStandbys(ctx context.Context, conn *pgx.Conn) (string, error) {
	const risk = "a failover can lose idempotency results, and finished work can run again"
	if s.async {
		return "With replication=async, " + risk + ".", nil
	}
	var user string
	var mayFind, hidden bool
	row := conn.QueryRow(ctx, onPrimary+"SELECT current_user, "+resultstore.MayFindStandbys)
	if err := row.Scan(&user, &mayFind); err != nil {
		return "", err
	}
	if !mayFind {
		return fmt.Sprintf("User %q may not look for standbys, so %s: allow it to execute pg_current_wal_flush_lsn, "+
			"pg_stat_get_wal_senders and pg_stat_get_activity.", user, risk), nil
	}
	if err := conn.QueryRow(ctx, onPrimary+"SELECT "+resultstore.HasHiddenStandby).Scan(&hidden); !hidden {
		return "", err
	}
	return fmt.Sprintf("User %q cannot see how far a standby has come, so %s. Give the standby a replication slot, or "+
		"ask an administrator to run: GRANT pg_read_all_stats TO %s", user, risk, quoteIdentifier(user)), nil
}

// updateInfo recomputes the result of [store.Info] for the given settings.
func (s *store) updateInfo(c *settings) {
	info := s.info
	info.Warnings = slices.Clone(info.Warnings)
	info.Lossless = !c.noFsync && !c.lazyCommits && !c.lagging() && !c.remoteWrite
	warnIf := func(applies bool, warning string) {
		if applies {
			info.Warnings = append(info.Warnings, warning)
		}
	}
	for _, warning := range s.noPauses {
		if c.asynchronous {
			info.Lower(warning)
		} else {
			info.Warnings = append(info.Warnings, warning)
		}
	}
	if c.noFsync { // unlike the losses below, this one causes no pause
		info.Lower("A crash of the server's host can lose leases and idempotency results unnoticed, " +
			"which allows two holders and repeated work: set fsync to on.")
	}
	warnIf(c.lazyCommits, "A server crash can lose recent leases: set synchronous_commit to on.")
	warnIf(c.lagging(),
		"A failover can lose recent leases: set synchronous_standby_names, and set synchronous_commit to on.")
	warnIf(c.standbyWarning != "", c.standbyWarning)
	warnIf(c.remoteWrite, "With synchronous_commit = remote_write, a failover after both hosts have crashed can lose "+
		"recent leases unnoticed, which allows two holders: set synchronous_commit to on.")
	s.currentInfo.Store(&info)
}

// Recheck implements recheck.Store.
func (s *store) Recheck(ctx context.Context) error {
	return s.gate.Do(ctx, func(ctx context.Context) error {
		return s.pool.request(ctx, s.otherShare, driver.RequestTimeout, func(ctx context.Context, conn *pgx.Conn) error {
			c, err := s.readSettings(ctx, conn)
			if err == nil {
				s.updateInfo(c)
			}
			return err
		})
	})
}
