package pglock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/holdfast-go/holdfast/driver"
)

const (
	defaultLeaseConns = 16
	sweepInterval     = driver.DefaultTTL

	// Without notifications, a waiter polls at an interval proportional to its queue position.
	pollIntervalPerWaiter = 20 * time.Millisecond
	maxPollInterval       = 500 * time.Millisecond
)

// A leaseStore keeps one row per holder or waiter. The queue logic is in schema.sql.
type leaseStore struct {
	*database

	listener     *listener
	acquireSlots chan struct{} // keeps part of the pool free for renewals and releases
}

func openLeaseStore(ctx context.Context, cfg *config) (driver.Store, error) {
	cfg.pool.MaxConns = cmp.Or(cfg.maxConns, defaultLeaseConns)
	// With the simple protocol, a whole transaction is one message. It works behind any pooler, and a client that
	// disappears halfway through sending it cannot leave a queue locked.
	cfg.pool.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	// Interrupting a request closes its connection, and the release that cleans up after it could overtake it.
	cfg.pool.ConnConfig.BuildContextWatcherHandler = func(c *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.DeadlineContextWatcherHandler{Conn: c.Conn(), DeadlineDelay: cancelGracePeriod}
	}
	info := &driver.Info{
		Name: "postgres", Class: driver.ClassC, MaxRenewBatch: 1000,
		Shared: true, Semaphores: true, Fair: true, Fencing: true, Detach: true, List: true, Break: true,
	}
	// A lock timeout just below the request timeout distinguishes a locked table from an unresponsive server.
	d, err := openDatabase(ctx, cfg, info, map[string]string{"lock_timeout": "2750ms"})
	if err != nil {
		return nil, err
	}
	s := &leaseStore{database: d, listener: newListener(d)}
	s.acquireSlots = make(chan struct{}, int(cfg.pool.MaxConns)*3/4)
	if d.missingGrant == "" {
		s.sweep(ctx)
		s.every(sweepInterval, s.sweep)
	}
	return s, nil
}

// query runs one statement in its own transaction and passes the result to scan. The statement may run twice.
func (s *leaseStore) query(
	ctx context.Context, scan func(pgx.Rows) error, sql string, args ...any,
) (retried bool, _ error) {
	attempts := 0
	conn, err := s.request(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		attempts++
		var batch pgx.Batch
		if s.behindPooler { // session settings are not available
			batch.Queue("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
			batch.Queue("SET LOCAL search_path = " + quoteIdentifier(s.schema))
		}
		batch.Queue(sql, args...).Query(scan)
		return conn.SendBatch(ctx, &batch).Close()
	})
	if err == nil {
		s.release(conn)
	}
	return attempts > 1, err
}

// into returns a scan function for a statement that returns at most one row.
func into(dest ...any) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, dest, func() error { return nil })
		return err
	}
}

// Acquire implements [driver.Store].
func (s *leaseStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if err := errors.Join(r.Validate(), s.info.Check(r)); err != nil {
		return nil, err
	}
	wake, unsubscribe := s.listener.subscribe(r.Owner)
	defer unsubscribe()
	var held error
	for {
		h, retryIn, err := s.tryAcquire(ctx, r)
		switch {
		case err == nil:
			return h, nil
		case held != nil && ctx.Err() != nil:
			return nil, held
		case !r.Wait || !errors.Is(err, driver.ErrHeld):
			return nil, err
		}
		held = err
		if !s.behindPooler {
			s.listener.start()
		}
		select {
		case <-wake:
			// The hold keeps the queue entry's expiry, so an old entry must be refreshed instead.
			if driver.Now().Sub(h.ValidFrom) < r.TTL/3 && s.isGranted(ctx, h) {
				return h, nil
			}
		case <-time.After(retryIn):
		case <-ctx.Done():
			return nil, held
		}
	}
}

// tryAcquire creates or refreshes the queue entry for r. If the lock is held, it also returns the hold that the entry
// will become when it is granted, and the time until the entry should be checked again.
func (s *leaseStore) tryAcquire(ctx context.Context, r *driver.Request) (*driver.Hold, time.Duration, error) {
	select {
	case s.acquireSlots <- struct{}{}:
		defer func() { <-s.acquireSlots }()
	case <-time.After(driver.RequestTimeout):
		return nil, 0, fmt.Errorf("%w: timed out waiting for a free connection", driver.ErrUnavailable)
	case <-ctx.Done():
		return nil, 0, classify(ctx.Err())
	}

	var (
		holder                               pgtype.Text
		granted                              bool
		token, waitersAhead, expiresInMillis pgtype.Int8
	)
	limit := pgtype.Int8{Int64: int64(max(r.Limit, 1)), Valid: r.Limit >= 0}
	h := &driver.Hold{Request: *r, ValidFrom: driver.Now()}
	_, err := s.query(ctx, into(&granted, &token, &holder, &waitersAhead, &expiresInMillis),
		"SELECT * FROM holdfast_acquire($1, $2, $3, $4, $5, $6, $7)",
		r.Name, r.Owner, r.Label, limit, millis(r.TTL), r.Wait, s.listener.channel)
	if sqlState(err) == invalidParameterValue {
		return nil, 0, driver.ErrLimitChanged
	}
	if err != nil {
		return nil, 0, err
	}
	h.Token = uint64(max(token.Int64, 0))
	if granted {
		return h, 0, nil
	}
	retryIn := min(h.ValidFrom.Add(r.TTL/3).Sub(driver.Now()), time.Duration(expiresInMillis.Int64)*time.Millisecond)
	if !s.listener.connected.Load() {
		retryIn = min(retryIn, time.Duration(waitersAhead.Int64+1)*pollIntervalPerWaiter, maxPollInterval)
	}
	return h, retryIn, driver.HeldError(holder.String)
}

const grantedSQL = `
SELECT granted FROM holdfast_locks WHERE name = $1 AND owner = $2 AND token = $3 AND expires_at > clock_timestamp()
	AND NOT current_setting('transaction_read_only')::bool`

// isGranted reports whether the primary confirms that the queue entry for h holds the lock. Unlike tryAcquire, it
// waits for neither the queue's lock nor a disk flush. It returns false if no connection is free.
func (s *leaseStore) isGranted(ctx context.Context, h *driver.Hold) bool {
	select {
	case s.acquireSlots <- struct{}{}:
		defer func() { <-s.acquireSlots }()
	default:
		return false
	}
	var granted bool
	_, err := s.query(ctx, into(&granted), grantedSQL, h.Name, h.Owner, h.Token)
	return err == nil && granted
}

// renewSQL locks only the holders' own rows, so a renewal never queues behind other contenders. It locks them in key
// order, so overlapping batches cannot deadlock. It returns the indexes of the holds that it renewed.
const renewSQL = `
WITH live AS (
	SELECT name, owner, index
	FROM unnest($1::int[], $2::text[], $3::text[], $4::bigint[]) AS hold (index, name, owner, token)
	JOIN holdfast_locks l USING (name, owner)
	WHERE hold.token IN (0, l.token) AND granted AND expires_at > clock_timestamp()
	ORDER BY name, owner FOR UPDATE OF l
), renewed AS (
	UPDATE holdfast_locks l
	SET expires_at = greatest(expires_at, clock_timestamp() + $5::bigint * interval '1 millisecond'), ttl_ms = $5
	FROM live WHERE l.name = live.name AND l.owner = live.owner
)
SELECT ARRAY(SELECT index FROM live)`

// Renew implements [driver.Store].
func (s *leaseStore) Renew(ctx context.Context, holds []*driver.Hold) []error {
	ttl := holds[0].TTL
	if err := s.info.CheckTTL(ttl); err != nil {
		return slices.Repeat([]error{err}, len(holds))
	}
	var (
		indexes, renewed []int
		names, owners    []string
		tokens           []uint64
	)
	for i, h := range holds {
		if wellFormed(h) {
			indexes, tokens = append(indexes, i), append(tokens, h.Token)
			names, owners = append(names, h.Name), append(owners, h.Owner)
		}
	}
	_, err := s.query(ctx, into(&renewed), renewSQL, indexes, names, owners, tokens, millis(ttl))
	if half := len(holds) / 2; half > 0 && sqlState(err) == untranslatableCharacter {
		// The database's encoding cannot represent one of the names. Isolate it.
		return append(s.Renew(ctx, holds[:half]), s.Renew(ctx, holds[half:])...)
	}
	if err != nil {
		return slices.Repeat([]error{err}, len(holds))
	}
	errs := slices.Repeat([]error{driver.ErrLost}, len(holds))
	for _, i := range renewed {
		errs[i] = nil
	}
	return errs
}

// wellFormed reports whether h could have been granted. A forged hold might make the server reject a whole statement.
func wellFormed(h *driver.Hold) bool {
	key := driver.Request{Name: h.Name, Owner: h.Owner, Limit: driver.ExclusiveLimit}
	return h.Token <= driver.MaxToken && key.Validate() == nil
}

// Release implements [driver.Store].
func (s *leaseStore) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if !wellFormed(h) {
		return driver.ErrLost
	}
	var released bool
	retried, err := s.query(ctx, into(&released),
		"SELECT holdfast_release($1, $2, $3, $4)", h.Name, h.Owner, h.Token, millis(delay))
	switch {
	case err != nil || released:
		return err
	case retried: // the first attempt may have succeeded, so this is no evidence of a loss
		return fmt.Errorf("%w: the connection failed during the release", driver.ErrUnavailable)
	}
	return driver.ErrLost
}

// Break implements [driver.Store].
func (s *leaseStore) Break(ctx context.Context, r *driver.BreakRequest) error {
	return s.Release(ctx, r.Hold(), 0)
}

const sweepSQL = `
DELETE FROM holdfast_locks WHERE ctid = ANY (ARRAY(
	SELECT ctid FROM holdfast_locks WHERE expires_at <= now() LIMIT 50000 FOR UPDATE SKIP LOCKED))`

// sweep deletes expired rows, which would otherwise remain until their lock is used again.
func (s *leaseStore) sweep(ctx context.Context) {
	_, _ = s.query(ctx, into(), sweepSQL) // on failure, the next sweep catches up
}
