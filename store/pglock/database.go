package pglock

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/once"
)

// maxResultConns limits the connections used by the result store.
const maxResultConns = 8

// A database is the part of a store that both modes share.
type database struct {
	connector *connector
	pool      *pgxpool.Pool
	results   *sql.DB // separate from pool, so that locks and results cannot crowd each other out

	info         driver.Info
	schema       string
	behindPooler bool   // consecutive transactions may run in different server sessions
	missingGrant string // the statements that would allow this user to take locks; empty if it already can

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // background goroutines
}

// openDatabase connects, finds or creates the lock table, and checks the server's configuration.
func openDatabase(ctx context.Context, cfg *config, info *driver.Info, settings map[string]string) (*database, error) {
	d := &database{connector: newConnector(cfg.pool, settings), info: *info}
	d.info.Warnings = cfg.warnings
	var err error
	if d.pool, err = pgxpool.NewWithConfig(ctx, cfg.pool); err != nil {
		return nil, err
	}
	d.ctx, d.cancel = context.WithCancel(context.Background())

	opts := []stdlib.OptionOpenDB{stdlib.OptionAfterConnect(cfg.pool.AfterConnect)}
	if cfg.pool.BeforeConnect != nil {
		opts = append(opts, stdlib.OptionBeforeConnect(cfg.pool.BeforeConnect))
	}
	d.results = stdlib.OpenDB(*cfg.pool.ConnConfig, opts...)
	d.results.SetMaxOpenConns(maxResultConns)
	d.results.SetMaxIdleConns(maxResultConns)
	d.results.SetConnMaxIdleTime(time.Minute)

	if err := d.setUp(ctx, cfg); err != nil {
		return nil, errors.Join(driver.OpenError(err), d.Close())
	}
	return d, nil
}

func (d *database) setUp(ctx context.Context, cfg *config) error {
	pooled, err := d.pool.Acquire(ctx)
	if err != nil {
		return classify(err)
	}
	defer d.release(pooled)
	conn := pooled.Conn()
	ctx, cancel := context.WithTimeout(ctx, 3*driver.RequestTimeout)
	defer cancel()

	if err := d.checkServer(ctx, conn, cfg.mode); err != nil {
		return err
	}
	table, err := ensureSchema(ctx, conn, cfg.schema)
	if err != nil {
		return err
	}
	d.schema = table.schema
	if len(table.others) > 0 {
		d.warn("This client uses the lock table in schema %q, but there are others in %q. Clients of different "+
			"schemas share neither leases nor fencing tokens: give all of them the same schema=NAME.",
			d.schema, table.others)
	}
	if err := d.checkPrivileges(ctx, conn, cfg.mode); err != nil {
		return err
	}
	d.connector.set("search_path", quoteIdentifier(d.schema))
	return classify(d.connector.configure(ctx, conn))
}

const serverSQL = `
SELECT pg_backend_pid(), current_setting('server_version_num')::int / 10000,
	'off' IN (current_setting('fsync'), current_setting('synchronous_commit')),
	(current_setting('synchronous_standby_names') = '' OR current_setting('synchronous_commit') IN ('off', 'local'))
		AND EXISTS (SELECT FROM pg_stat_replication)`

// checkServer rejects a server that cannot support mode and records warnings about unsafe settings.
func (d *database) checkServer(ctx context.Context, conn *pgx.Conn, mode Mode) error {
	var (
		pid                       uint32
		version                   int
		notDurable, asyncReplicas bool
	)
	row := conn.QueryRow(ctx, serverSQL, pgx.QueryExecModeSimpleProtocol)
	if err := row.Scan(&pid, &version, &notDurable, &asyncReplicas); err != nil {
		return classify(err)
	}
	d.behindPooler = pid != conn.PgConn().PID()
	switch {
	case version < 14:
		return fmt.Errorf("%w: PostgreSQL %d; version 14 or later is required", driver.ErrUnsupported, version)
	case d.behindPooler && mode == Session:
		return errors.New("mode=session is unsafe behind a connection pooler such as PgBouncer; " +
			"connect directly or use mode=lease")
	case d.behindPooler:
		d.warn("Waiters poll because a connection pooler such as PgBouncer may drop notifications: " +
			"connect directly for faster hand-offs.")
	}
	risk := "can lose recently granted locks"
	if mode == Session {
		risk = "can set the token sequence back, so that token order depends on the server's clock"
	}
	if notDurable {
		d.warn("A server crash %s: set fsync and synchronous_commit to on.", risk)
	}
	if asyncReplicas {
		d.warn("A failover %s: set synchronous_standby_names, and set synchronous_commit to on.", risk)
	}
	return nil
}

const privilegesSQL = `
SELECT current_database(), current_user, bool_and(has_schema_privilege(n.oid, 'USAGE')), bool_and(CASE relkind
	WHEN 'S' THEN has_sequence_privilege(c.oid, 'UPDATE')
	ELSE NOT $2 OR has_table_privilege(c.oid, 'SELECT') AND has_table_privilege(c.oid, 'INSERT')
		AND has_table_privilege(c.oid, 'UPDATE') AND has_table_privilege(c.oid, 'DELETE') END)
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE nspname = $1 AND relname IN ('holdfast_locks', 'holdfast_tokens')`

// checkPrivileges returns an error if the user cannot access the schema. Missing write privileges only cause a
// warning, so that a monitoring user can list locks.
func (d *database) checkPrivileges(ctx context.Context, conn *pgx.Conn, mode Mode) error {
	var name, user string
	var canAccess, canLock bool
	err := conn.QueryRow(ctx, privilegesSQL, d.schema, mode == Lease).Scan(&name, &user, &canAccess, &canLock)
	if err != nil {
		return classify(err)
	}
	d.info.Location = fmt.Sprintf("database %s, schema %s", name, d.schema)
	grant := fmt.Sprintf("GRANT USAGE ON SCHEMA %[1]s TO %[2]s; GRANT UPDATE ON %[1]s.holdfast_tokens TO %[2]s; "+
		"GRANT SELECT, INSERT, UPDATE, DELETE ON %[1]s.holdfast_locks TO %[2]s",
		quoteIdentifier(d.schema), quoteIdentifier(user))
	if !canAccess {
		return fmt.Errorf("the lock table is in schema %q, which user %q cannot access; use schema=NAME to keep "+
			"separate locks, or ask an administrator to run: %s", d.schema, user, grant)
	}
	if !canLock {
		d.missingGrant = grant
		d.warn("User %q cannot acquire locks. Ask an administrator to run: %s", user, grant)
	}
	return nil
}

func (d *database) warn(format string, args ...any) {
	d.info.Warnings = append(d.info.Warnings, fmt.Sprintf(format, args...))
}

// request calls fn with a pooled connection, allowing one request timeout in total. On success it returns the
// connection, which the caller must release.
//
// If the connection turns out to be broken or its server read-only, request calls fn once more on a new connection. It
// does the same after recreating a lock table that was dropped.
func (d *database) request(ctx context.Context, fn func(context.Context, *pgx.Conn) error) (*pgxpool.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	for retried := false; ; retried = true {
		conn, err := d.pool.Acquire(ctx)
		if err != nil {
			return nil, classify(err)
		}
		if err = fn(ctx, conn.Conn()); err == nil {
			return conn, nil
		}

		retry := false
		switch {
		case conn.Conn().IsClosed() && !errors.Is(ctx.Err(), context.Canceled):
			d.pool.Reset() // the other connections lead to the same server
			retry = true
		case sqlState(err) == undefinedTable:
			_, createErr := ensureSchema(ctx, conn.Conn(), d.schema)
			retry = createErr == nil
		case sqlState(err) == insufficientPrivilege && d.missingGrant != "":
			err = fmt.Errorf("%w (ask an administrator to run: %s)", err, d.missingGrant)
		}
		if d.info.ConnectionBound {
			d.discard(conn) // advisory locks survive a failed statement
		} else {
			d.release(conn)
		}
		if !retry || retried || ctx.Err() != nil {
			return nil, classify(err)
		}
	}
}

// release returns conn to the pool unless it is broken.
func (d *database) release(conn *pgxpool.Conn) {
	if conn.Conn().IsClosed() {
		d.discard(conn)
	} else {
		conn.Release()
	}
}

// discard closes conn and frees its place in the pool at once. The pool itself would wait up to 15 seconds for an
// unresponsive server.
func (d *database) discard(conn *pgxpool.Conn) { d.connector.disconnect(conn.Hijack()) }

// every calls fn in the background at the given interval until the store is closed.
func (d *database) every(interval time.Duration, fn func(context.Context)) {
	d.wg.Go(func() {
		for {
			select {
			case <-time.After(interval):
				fn(d.ctx)
			case <-d.ctx.Done():
				return
			}
		}
	})
}

// Info implements [driver.Store].
func (d *database) Info() driver.Info { return d.info }

// Results returns a result store for package once in the same database. It is valid until the store is closed.
func (d *database) Results(ctx context.Context) (once.ResultStore, error) {
	if d.behindPooler {
		if err := d.checkResultSchema(ctx); err != nil {
			return nil, err
		}
	}
	return once.NewSQLStore(ctx, d.results)
}

const resultSchemaSQL = `
SELECT coalesce(min(nspname::text), current_schema(), '')
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = to_regclass('holdfast_once')`

// checkResultSchema verifies that the role's own search path leads to the store's schema. Otherwise clients that share
// locks might not share results.
func (d *database) checkResultSchema(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	var schema string
	if err := d.results.QueryRowContext(ctx, resultSchemaSQL).Scan(&schema); err != nil || schema == d.schema {
		return classify(err)
	}
	return fmt.Errorf("cannot store results in schema %q through a connection pooler; connect directly, "+
		"or put that schema first with ALTER ROLE ... SET search_path", d.schema)
}

// Close implements [driver.Store].
func (d *database) Close() error {
	d.cancel()
	d.wg.Wait()
	d.pool.Close()
	_ = d.results.Close() // fails only for connections that are already broken
	return nil
}

// millis returns d in milliseconds, rounded up.
func millis(d time.Duration) int64 { return (d + time.Millisecond - 1).Milliseconds() }
