package pglock

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/once"
)

// Schema makes what the modes need: the sequence is for both. The first use runs it, if the user may create tables.
const Schema = `CREATE SEQUENCE IF NOT EXISTS holdfast_tokens;
CREATE TABLE IF NOT EXISTS holdfast_locks (
	name    text COLLATE "C" PRIMARY KEY,
	parties jsonb NOT NULL -- who holds the name or waits for it, in order of arrival; times are since 1970, in µs
) WITH (toast_tuple_target = 8160);
`

// patience bounds requests that do not tell a TTL.
const patience = 10 * time.Second

// database is what both modes share.
type database struct {
	pool   *pgxpool.Pool
	info   driver.Info
	pooler bool // in between, which may give each transaction another connection
}

func open(ctx context.Context, config *pgxpool.Config, mode Mode) (driver.Store, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	d := &database{info: driver.Info{
		Name: "postgres", Class: driver.ClassB, MaxRenewBatch: 1, ConnectionBound: true, MinTTL: 200 * time.Millisecond,
		Shared: true, Fair: true, Fencing: true,
	}}
	var s driver.Store
	if mode == Session {
		held, before := &sessions{database: d}, config.BeforeConnect
		s = held
		config.BeforeConnect = func(ctx context.Context, c *pgx.ConnConfig) error {
			held.settings(c)
			if before == nil {
				return nil
			}
			return before(ctx, c)
		}
	} else {
		d.info.Class, d.info.MaxRenewBatch, d.info.ConnectionBound = driver.ClassC, 1000, false
		d.info.Semaphores, d.info.Detach, d.info.List, d.info.Break = true, true, true, true
		held := &leases{database: d, channel: "holdfast_" + rand.Text()}
		held.ctx, held.cancel = context.WithCancel(context.Background())
		s = held
		// To cut a request costs the connection, and the release that undoes it could overtake it.
		config.ConnConfig.BuildContextWatcherHandler = func(c *pgconn.PgConn) ctxwatch.Handler {
			return &pgconn.DeadlineContextWatcherHandler{Conn: c.Conn(), DeadlineDelay: 100 * time.Millisecond}
		}
	}
	var err error
	if d.pool, err = pgxpool.NewWithConfig(ctx, config); err != nil {
		return nil, err
	}
	if err = d.check(ctx, mode); err == nil && d.pooler { // prepared statements would be on another connection, too
		d.pool.Close()
		config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
		d.pool, err = pgxpool.NewWithConfig(ctx, config)
	}
	if err == nil { // a missing table or right shows now
		var h *driver.Hold
		h, err = s.Acquire(ctx, &driver.Request{Name: "check/" + rand.Text(), Owner: rand.Text(), TTL: patience})
		if err == nil {
			err = errors.Join(s.Renew(ctx, []*driver.Hold{h})[0], s.Release(ctx, h, 0))
		}
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	// Those who ask for a name remove its dead, but nobody may ask again. An error does not matter.
	_, _ = d.pool.Exec(ctx, "DELETE FROM holdfast_locks WHERE NOT EXISTS (SELECT FROM jsonb_array_elements(parties) p "+
		"WHERE (p->'until')::bigint > "+nowSQL+" - 86400000000)", pgx.QueryExecModeExec)
	d.pool.Reset() // the settings of the first connections are for another TTL
	return s, nil
}

const checkSQL = `
SELECT pg_backend_pid(), current_setting('server_version_num')::int, pg_is_in_recovery(),
	current_setting('transaction_read_only')::bool,
	'off' IN (current_setting('fsync'), current_setting('synchronous_commit')),
	current_setting('synchronous_standby_names') = '' AND EXISTS (SELECT FROM pg_stat_replication)`

// check looks whether the server can keep locks, and what is unsafe about it.
func (d *database) check(ctx context.Context, mode Mode) error {
	c, err := d.pool.Acquire(ctx)
	if err != nil {
		return failure(err)
	}
	defer c.Release()
	var pid uint32
	var version int
	var standby, readOnly, forgets, replicas bool
	err = c.QueryRow(ctx, checkSQL, pgx.QueryExecModeExec).Scan(&pid, &version, &standby, &readOnly, &forgets, &replicas)
	d.pooler = pid != c.Conn().PgConn().PID()
	switch {
	case err != nil:
		return failure(err)
	case version < 140000:
		return fmt.Errorf("%w: PostgreSQL %d is too old, 14 is needed", driver.ErrUnsupported, version/10000)
	case standby:
		return errors.New("this is a standby, which shares no lock with its primary: connect to that")
	case readOnly:
		return errors.New("the database is read-only: set default_transaction_read_only to off")
	case d.pooler && mode == Session:
		return errors.New("a pooler such as PgBouncer may mix up the connections that keep the locks: " +
			"connect directly, or use mode=lease")
	}
	if forgets && mode == Lease {
		d.warn("A crash of the server forgets the newest locks: set fsync and synchronous_commit to on.")
	}
	if replicas && mode == Lease {
		d.warn("A failover may forget the newest locks: set synchronous_standby_names.")
	}
	if d.pooler {
		d.warn("A pooler such as PgBouncer may swallow notifications, so waiters ask often: connect directly.")
	}
	return nil
}

func (d *database) warn(text string) { d.info.Warnings = append(d.info.Warnings, text) }

// Info implements [driver.Store].
func (d *database) Info() driver.Info { return d.info }

// Results keeps the results of package once in the same database.
func (d *database) Results(ctx context.Context) (once.ResultStore, error) {
	db := stdlib.OpenDBFromPool(d.pool)
	results, err := once.NewSQLStore(ctx, db)
	if err != nil {
		_ = db.Close()
	}
	return results, err
}

// Close implements [driver.Store]. It does not wait for a server that is silent.
func (d *database) Close() error {
	go d.pool.Close()
	return nil
}

// try calls f for at most limit. It calls f again after a conflict with others, on a connection that the server had
// closed, and when it has made the table.
func (d *database) try(ctx context.Context, limit time.Duration, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		err := f(ctx)
		switch code(err) {
		case "40001", "40P01", "57P05":
			if driver.SleepJitter(ctx, 10*time.Millisecond) {
				continue
			}
		case "42P01":
			// Two that make it at once would disturb each other.
			const turn = "SELECT pg_advisory_xact_lock(1752132708, 0);\n"
			if _, err = d.pool.Exec(ctx, turn+Schema, pgx.QueryExecModeSimpleProtocol); err == nil {
				continue
			}
			err = fmt.Errorf("%w: an administrator must make the table holdfast_locks: see `holdfast schema`", err)
		}
		return failure(err)
	}
}

// code is the SQLSTATE of an answer of the server, "" if err is none.
func code(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return ""
}

// failure marks errors that may pass: those that are no answer, and answers of some classes, from a lost connection to
// a shutdown.
func failure(err error) error {
	switch code(err)[:min(len(code(err)), 2)] {
	case "", "08", "25", "40", "53", "55", "57", "58":
		if err != nil && !errors.Is(err, driver.ErrUnavailable) {
			return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
		}
	}
	return err
}
