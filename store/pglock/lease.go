package pglock

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/holdfast-go/holdfast/driver"
)

const (
	defaultLeaseConns = 16
	sweepInterval     = driver.DefaultTTL
)

// A leaseStore keeps one row per holder or waiter. The queue logic is in schema.sql.
type leaseStore struct {
	*database

	listener     *listener
	renewalShare share
	otherShare   share // leaves the same quarter of the pool to renewals as the gate
}

func openLeaseStore(ctx context.Context, cfg *config) (driver.Store, error) {
	maxConns := cmp.Or(cfg.maxConns, defaultLeaseConns)
	cfg.pool.MaxConns = maxConns
	// With the simple protocol, a whole transaction is one message. It works behind any pooler, and a client that
	// disappears halfway through sending it cannot leave a queue locked.
	cfg.pool.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	info := &driver.Info{
		Name: "postgres", Class: driver.ClassC, MaxRenewBatch: 1000,
		Shared: true, Semaphores: true, Fair: true, Fencing: true, Detach: true, List: true, Break: true,
	}
	// A lock timeout just below the request timeout distinguishes a locked table from an unresponsive server.
	d, err := openDatabase(ctx, cfg, info, map[string]string{"lock_timeout": lockTimeout})
	if err != nil {
		return nil, err
	}
	s := &leaseStore{
		database:     d,
		listener:     newListener(d),
		renewalShare: make(share, maxConns),
		otherShare:   make(share, maxConns-max(maxConns/4, 1)),
	}
	if d.missingGrant == "" {
		s.sweep(ctx)
		s.every(sweepInterval, s.sweep)
	}
	return s, nil
}

const lockTimeout = "2750ms"

// A statement is one SQL statement that runs in its own transaction. It may run twice if a connection fails. Its
// results may be read only if it succeeds.
type statement struct {
	sql      string
	args     []any
	scan     func(pgx.Rows) error
	notifies bool // it may put notifications in the outbox; see schema.sql

	attempts int
	sent     driver.Instant // when the last attempt was sent
}

func newStatement(scan func(pgx.Rows) error, sql string, args ...any) *statement {
	return &statement{sql: sql, args: args, scan: scan}
}

// into returns a scan function for a statement that returns at most one row.
func into(dest ...any) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, dest, func() error { return nil })
		return err
	}
}

// query runs a statement that is neither a renewal nor a release.
func (s *leaseStore) query(ctx context.Context, st *statement) error {
	return s.gate.Do(ctx, func(ctx context.Context) error { return s.run(ctx, s.otherShare, driver.RequestTimeout, st) })
}

// run runs a statement that the gate has admitted. The other arguments are those of [pool.request].
func (s *leaseStore) run(ctx context.Context, share share, patience time.Duration, st *statement) error {
	conn, err := s.request(ctx, share, patience, func(ctx context.Context, conn *pgx.Conn) error {
		return s.send(ctx, conn, st)
	})
	if err == nil {
		s.pool.release(conn)
	}
	return err
}

// send executes st in one round trip.
func (d *database) send(ctx context.Context, conn *pgx.Conn, st *statement) error {
	var batch pgx.Batch
	if !stateOf(conn.PgConn()).direct { // session settings are not available
		batch.Queue("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
		batch.Queue("SET LOCAL lock_timeout = '" + lockTimeout + "'")
		batch.Queue("SET LOCAL search_path = " + quoteIdentifier(d.schema))
	}
	if st.notifies {
		batch.Queue("SET LOCAL holdfast.outbox = '{}'")
	}
	batch.Queue(st.sql, st.args...).Query(st.scan)
	committed := false
	if st.notifies {
		// BEGIN adopts the transaction in progress. If it came first, an error would leave the transaction open.
		batch.Queue("BEGIN")
		batch.Queue("COMMIT").Exec(func(pgconn.CommandTag) error {
			committed = true
			return nil
		})
		batch.Queue("SELECT " + quoteIdentifier(d.schema) + ".holdfast_send_outbox()")
	}
	batch.QueuedQueries[0].SQL = onPrimary + batch.QueuedQueries[0].SQL

	st.attempts++
	st.sent = driver.Now()
	err := conn.SendBatch(ctx, &batch).Close()
	if committed {
		return nil // a lost notification only causes a delay
	}
	return err
}

// wellFormed reports whether h could have been granted. A forged hold might make the server reject a whole statement.
func wellFormed(h *driver.Hold) bool {
	key := driver.Request{Name: h.Name, Owner: h.Owner, Limit: driver.ExclusiveLimit}
	return h.Token <= driver.MaxToken && key.Validate() == nil
}

// Release implements [driver.Store].
func (s *leaseStore) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	return s.remove(ctx, s.gate.Release, h, delay)
}

// Break implements [driver.Store].
func (s *leaseStore) Break(ctx context.Context, r *driver.BreakRequest) error {
	return s.remove(ctx, s.gate.Do, r.Hold(), 0)
}

// remove releases h, using one of the gate's methods for admission.
func (s *leaseStore) remove(
	ctx context.Context, admit func(context.Context, func(context.Context) error) error,
	h *driver.Hold, delay time.Duration,
) error {
	if !wellFormed(h) {
		return driver.ErrLost
	}
	var released bool
	st := newStatement(into(&released), "SELECT holdfast_release($1, $2, $3, $4, $5)",
		h.Name, h.Owner, h.Token, millis(delay), s.graceArg())
	st.notifies = true
	err := admit(ctx, func(ctx context.Context) error { return s.run(ctx, s.otherShare, driver.RequestTimeout, st) })
	switch {
	case err != nil || released:
		return err
	case st.attempts > 1: // the first attempt may have succeeded, so this is no evidence of a loss
		return fmt.Errorf("%w: the connection failed during the release", driver.ErrUnavailable)
	}
	return driver.ErrLost
}

// sweep deletes expired rows, unless another client has just done so.
func (s *leaseStore) sweep(ctx context.Context) {
	// The pause is shorter than the interval, so that a client is never put off by its own previous sweep.
	st := newStatement(into(nil), "SELECT holdfast_sweep($1)", millis(sweepInterval-time.Second))
	_ = s.query(ctx, st) // on failure, the next sweep catches up
}
