package pglock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-go/holdfast/driver"
)

const (
	defaultSessionConns = 64
	probeInterval       = 5 * time.Second

	// pooledIdleTimeout applies to a session without a lock. The pool normally closes it sooner.
	pooledIdleTimeout = "5min"
)

// sessionSettings keep the server's TCP timeouts from ending a partitioned holder's session before its TTL.
var sessionSettings = map[string]string{
	"idle_session_timeout":    pooledIdleTimeout,
	"tcp_keepalives_idle":     "7200",
	"tcp_keepalives_interval": "7200",
	"tcp_keepalives_count":    "12",
	"tcp_user_timeout":        strconv.FormatInt(driver.MaxTTL.Milliseconds(), 10),
}

// A waiter should notice a dead connection quickly, whereas a holder should outlast a partition.
var (
	waiterKeepAlive = net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: time.Second, Count: 5}
	holderKeepAlive = net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: time.Minute, Count: 127}
)

// In these statements, $1 is the lock name, $2 is the idle timeout, and %s is "_shared" or empty.
const (
	// The last result is the token, or 0. A session does not outlive its epoch, so lockSQL need not check for a pause
	// again. $3 is the grace period.
	tryLockSQL = onPrimary + `
SELECT r_grace_ms, r_pause_ms, r_cause, CASE
	WHEN r_pause_ms > 0 OR r_grace_ms > 0 AND $2::text::bigint > r_grace_ms THEN 0
	WHEN NOT pg_try_advisory_lock%s(hashtextextended($1, 0)) THEN 0
	WHEN set_config('idle_session_timeout', $2, false) IS NOT NULL THEN holdfast_next_token() END
FROM holdfast_pause('session', $3)`

	// The TCP settings last only for the wait. They remove an unreachable waiter from the queue.
	lockSQL = onPrimary + `
SELECT set_config('tcp_keepalives_idle', '5', true) || set_config('tcp_keepalives_interval', '1', true) ||
		set_config('tcp_user_timeout', '10000', true) || set_config('idle_session_timeout', $2, false),
	pg_advisory_lock%s(hashtextextended($1, 0)), holdfast_next_token()`

	unlockSQL = onPrimary + `
SELECT pg_advisory_unlock%s(hashtextextended($1, 0)), set_config('idle_session_timeout', $2, false)`
)

const (
	extendSQL = onPrimary + `
SELECT set_config('idle_session_timeout', $1, false), current_setting('transaction_read_only')::bool`

	resetSQL = onPrimary + `SELECT pg_advisory_unlock_all(), set_config('idle_session_timeout', $1, false)`
)

var errSessionBehindPooler = errors.New("mode=session is unsafe behind a connection pooler such as PgBouncer or " +
	"Pgpool-II; connect directly or use mode=lease")

// forRequest returns the shared or exclusive variant of a statement.
func forRequest(sql string, r *driver.Request) string {
	if r.Exclusive() {
		return fmt.Sprintf(sql, "")
	}
	return fmt.Sprintf(sql, "_shared")
}

func idleTimeout(d time.Duration) string { return strconv.FormatInt(millis(d), 10) }

// A sessionStore keeps each hold as an advisory lock on a dedicated connection. The TTL is the session's
// idle_session_timeout, which every renewal restarts.
type sessionStore struct {
	*database

	share    share
	occupied atomic.Int32 // connections that hold, wait for or are trying to take a lock
}

func openSessionStore(ctx context.Context, cfg *config) (driver.Store, error) {
	cfg.pool.MaxConns = cmp.Or(cfg.maxConns, defaultSessionConns)
	trackCancelRequests(cfg.pool)
	info := &driver.Info{
		Name: "postgres", Class: driver.ClassB, ConnectionBound: true, Shared: true, Fair: true, Fencing: true,
	}
	d, err := openDatabase(ctx, cfg, info, sessionSettings)
	if err != nil {
		return nil, err
	}
	d.pool.reset = func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, resetSQL, pooledIdleTimeout) // advisory locks survive a failed statement
		return err
	}
	s := &sessionStore{database: d, share: make(share, cfg.pool.MaxConns)}
	s.every(probeInterval, s.probe)
	return s, nil
}

// probe detects a failover that the sessions cannot see: a waiter cannot tell a frozen server from a long wait, and a
// holder's server may not know that it was replaced. If the probe reaches a new primary, the connector closes the
// waiters' connections, and the holders' next renewals fail.
func (s *sessionStore) probe(ctx context.Context) {
	if s.occupied.Load() == 0 {
		return
	}
	if conn, err := s.connector.connect(ctx); err == nil {
		s.connector.disconnect(conn)
	}
}

func requiresLeaseMode(feature string) error {
	return fmt.Errorf("%w: %s requires mode=lease", driver.ErrUnsupported, feature)
}

func checkSessionRequest(info *driver.Info, r *driver.Request) error {
	switch {
	case r.Limit > driver.ExclusiveLimit:
		return requiresLeaseMode("a semaphore")
	case r.Detached:
		return requiresLeaseMode("a detached hold")
	}
	return info.Check(r)
}

// Acquire implements [driver.Store].
func (s *sessionStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	info := s.Info()
	if err := errors.Join(r.Validate(), checkSessionRequest(&info, r)); err != nil {
		return nil, err
	}
	h := &driver.Hold{Request: *r}
	var conn *pgxpool.Conn
	err := s.gate.Do(ctx, func(ctx context.Context) (err error) {
		conn, err = s.tryLock(ctx, h)
		return err
	})
	if err != nil {
		return nil, err
	}
	if h.Token == 0 && !r.Wait {
		s.pool.release(conn)
		s.occupied.Add(-1)
		return nil, driver.ErrHeld
	}
	if h.Token == 0 {
		if err := s.wait(ctx, conn, h); err != nil {
			s.pool.discard(conn) // the lock may have been granted at the last moment
			s.occupied.Add(-1)
			return nil, err
		}
	}
	// From here on, closing the connection would free the lock behind its holder's back.
	server := s.connector.untrack(conn.Conn().PgConn())
	if !s.connector.isPrimary(server) {
		s.pool.discard(conn)
		s.occupied.Add(-1)
		return nil, fmt.Errorf("%w: %w", driver.ErrUnavailable, errReplacedPrimary)
	}
	h.State = newSession(s, conn, server, h)
	return h, nil
}

// tryLock occupies a connection and tries to take the lock on it. If the lock is held, it leaves h.Token at 0.
func (s *sessionStore) tryLock(ctx context.Context, h *driver.Hold) (*pgxpool.Conn, error) {
	limit := s.connector.config.MaxConns
	occupied := s.occupied.Add(1)
	if occupied > limit {
		s.occupied.Add(-1)
		return nil, fmt.Errorf("%w: all %d connections are holding or waiting for a lock; "+
			"raise max_conns or use mode=lease", driver.ErrRefused, limit)
	}
	var epoch epochState
	conn, err := s.request(ctx, s.share, driver.RequestTimeout, func(ctx context.Context, conn *pgx.Conn) error {
		if !stateOf(conn.PgConn()).direct {
			return fmt.Errorf("%w: %w", driver.ErrRefused, errSessionBehindPooler)
		}
		h.ValidFrom = driver.Now()
		row := conn.QueryRow(ctx, forRequest(tryLockSQL, &h.Request), h.Name, idleTimeout(h.TTL), s.graceArg())
		return row.Scan(&epoch.graceMillis, &epoch.pauseMillis, &epoch.cause, &h.Token)
	})
	if err != nil {
		s.occupied.Add(-1)
		return nil, err
	}
	if err := s.admit(&h.Request, &epoch); err != nil {
		s.pool.release(conn)
		s.occupied.Add(-1)
		return nil, err
	}
	return conn, nil
}

// wait blocks in the server's queue until the lock is granted, and then completes h.
func (s *sessionStore) wait(ctx context.Context, conn *pgxpool.Conn, h *driver.Hold) error {
	setKeepAlive(conn, waiterKeepAlive)
	err := conn.QueryRow(ctx, forRequest(lockSQL, &h.Request), h.Name, idleTimeout(h.TTL)).Scan(nil, nil, &h.Token)
	if err == nil {
		err = confirmGrant(ctx, conn, h)
	}
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return driver.ErrHeld
	}
	// In a shutdown, the retry could find the lock free on a session that has not been ended yet.
	s.pool.suspect(driver.Now())
	return classify(err)
}

// confirmGrant checks that the server has not begun to shut down, or been demoted, during a wait.
//
// In a fast shutdown, the postmaster ends the sessions one by one, and the holder's may be first. No query that an
// ordinary user may run reveals that. But the postmaster accepts a connection only after it has signaled every session,
// so one that still works afterward is not about to end. A cancel request is the cheapest such connection: it needs no
// login, and an idle session ignores it.
func confirmGrant(ctx context.Context, conn *pgxpool.Conn, h *driver.Hold) error {
	ctx, cancel := driver.WithTimeout(ctx, driver.ConnectTimeout)
	defer cancel()
	if err := reachPostmaster(ctx, conn.Conn().PgConn()); err != nil {
		return fmt.Errorf("%w: confirm the grant: %w", driver.ErrUnavailable, err)
	}
	h.ValidFrom = driver.Now()
	return extend(ctx, conn, h.TTL)
}

// extend restarts a session's idle timeout.
func extend(ctx context.Context, conn *pgxpool.Conn, timeout time.Duration) error {
	var readOnly bool
	err := conn.QueryRow(ctx, extendSQL, idleTimeout(timeout)).Scan(nil, &readOnly)
	if readOnly {
		return pgconn.ErrReadOnlyConnection // demoted; advisory locks do not carry over to the next primary
	}
	return err
}

func setKeepAlive(conn *pgxpool.Conn, config net.KeepAliveConfig) {
	if tcp, ok := rawConn(conn.Conn().PgConn()).(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(config) // not every operating system supports every option
	}
}

// Renew implements [driver.Store].
func (s *sessionStore) Renew(ctx context.Context, holds []*driver.Hold) []error {
	h := holds[0]
	if err := checkSessionRequest(&s.info, &h.Request); err != nil {
		return []error{err}
	}
	sess := sessionOf(h)
	if sess == nil {
		return []error{driver.ErrLost}
	}
	return []error{sess.renew(ctx, h.TTL)}
}

// Release implements [driver.Store].
func (s *sessionStore) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	sess := sessionOf(h)
	switch {
	case delay > 0:
		return requiresLeaseMode("a delayed release")
	case sess == nil:
		return driver.ErrLost
	}
	return sess.unlock(ctx)
}

// Break implements [driver.Store]. It always returns [driver.ErrUnsupported].
func (s *sessionStore) Break(context.Context, *driver.BreakRequest) error {
	return requiresLeaseMode("a forced release")
}

// List implements [driver.Store].
func (s *sessionStore) List(context.Context, string, bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		yield(driver.LockInfo{}, requiresLeaseMode("listing locks"))
	}
}

// A session is the connection that holds one advisory lock.
type session struct {
	store       *sessionStore
	request     driver.Request
	token       uint64
	server      string // as the connector identifies it
	stopCleanup func() bool

	busy   chan struct{}  // a mutex for the remaining fields
	conn   *pgxpool.Conn  // nil once the hold has ended
	expiry driver.Instant // the latest expiry confirmed to the holder
}

func newSession(store *sessionStore, conn *pgxpool.Conn, server string, h *driver.Hold) *session {
	setKeepAlive(conn, holderKeepAlive)
	s := &session{
		store: store, request: h.Request, token: h.Token, server: server,
		busy: make(chan struct{}, 1), conn: conn, expiry: driver.Now().Add(h.TTL),
	}
	s.stopCleanup = context.AfterFunc(store.ctx, s.close)
	return s
}

// sessionOf returns the session that was granted h, or nil if there is none.
func sessionOf(h *driver.Hold) *session {
	s, ok := h.State.(*session)
	if !ok || s.request.ID() != h.ID() || h.Token != 0 && h.Token != s.token {
		return nil
	}
	return s
}

func (s *session) renew(ctx context.Context, ttl time.Duration) error {
	return s.use(ctx, func() error {
		if !s.store.connector.isPrimary(s.server) {
			return errReplacedPrimary
		}
		now := driver.Now()
		s.expiry = max(s.expiry, now.Add(ttl))
		return extend(ctx, s.conn, s.expiry.Sub(now))
	})
}

func (s *session) unlock(ctx context.Context) error {
	s.stopCleanup()
	ctx, cancel := driver.WithRequestTimeout(ctx)
	defer cancel()
	err := s.use(ctx, func() error {
		s.expiry = driver.Now() // the holder has finished, so a failure may free the lock at once
		_, err := s.conn.Exec(ctx, forRequest(unlockSQL, &s.request), s.request.Name, pooledIdleTimeout)
		if err != nil {
			return err
		}
		conn := s.takeConn()
		stateOf(conn.Conn().PgConn()).usedAt = driver.Now()
		reusable := s.store.connector.track(conn.Conn().PgConn(), s.server)
		if reusable {
			s.store.pool.release(conn)
		} else {
			s.store.pool.discard(conn)
		}
		return nil
	})
	if err != nil {
		go s.close() // a renewal may still be using the connection
	}
	return err
}

// use calls fn with exclusive use of the connection. If fn fails, use abandons the hold.
func (s *session) use(ctx context.Context, fn func() error) error {
	select {
	case s.busy <- struct{}{}:
		defer func() { <-s.busy }()
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return contextError(ctx)
	}
	if s.conn == nil {
		return driver.ErrLost
	}
	err := fn()
	if err == nil {
		return nil
	}
	s.abandon()
	if ctx.Err() != nil { // the server may not have noticed yet
		return contextError(ctx)
	}
	return fmt.Errorf("%w: %w", driver.ErrLost, err)
}

// abandon ends the hold. A connection that still works keeps the lock until it expires, because the holder needs time
// to stop, and other clients may be using the same server.
func (s *session) abandon() {
	s.stopCleanup()
	conn := s.takeConn().Hijack()
	remaining := s.expiry.Sub(driver.Now())
	if conn.IsClosed() || remaining <= 0 {
		s.store.connector.disconnect(conn)
		return
	}
	ctx, cancel := context.WithTimeout(s.store.ctx, remaining)
	context.AfterFunc(ctx, func() {
		cancel()
		s.store.connector.disconnect(conn)
	})
}

// close ends the hold by closing its connection.
func (s *session) close() {
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	if s.conn != nil {
		s.store.pool.discard(s.takeConn())
	}
}

// takeConn ends the hold and returns its connection.
func (s *session) takeConn() *pgxpool.Conn {
	conn := s.conn
	s.conn = nil
	s.store.occupied.Add(-1)
	return conn
}
