package pglock

import (
	"context"
	"fmt"
	"iter"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-go/holdfast/driver"
)

// sessions keeps locks as advisory locks, each on a connection of its own.
type sessions struct {
	*database
	ttl atomic.Int64 // of the requests
}

// settings are those of our connections. The server ends one that is silent for longer than its lock is trusted, and
// never a wait.
func (s *sessions) settings(c *pgx.ConnConfig) {
	if ttl := time.Duration(s.ttl.Load()); ttl > 0 {
		c.RuntimeParams["idle_session_timeout"] = strconv.FormatInt((ttl + time.Second).Milliseconds(), 10)
		c.RuntimeParams["statement_timeout"], c.RuntimeParams["lock_timeout"] = "0", "0"
	}
}

// session is the state of a hold.
type session struct {
	turn chan struct{} // holds one element while the connection is in use
	conn *pgxpool.Conn // nil when it has ended
}

const (
	trySQL = `
SELECT CASE WHEN pg_try_advisory_lock%s(hashtextextended($1, 0)) THEN nextval('holdfast_tokens') ELSE 0 END`
	waitSQL   = `SELECT pg_advisory_lock%s(hashtextextended($1, 0)), nextval('holdfast_tokens')`
	unlockSQL = `SELECT pg_advisory_unlock%s(hashtextextended($1, 0))`
)

// statement is one of them for a shared or an exclusive lock.
func statement(text string, r *driver.Request) string {
	kind := ""
	if r.Limit < 0 {
		kind = "_shared"
	}
	return fmt.Sprintf(text, kind)
}

// Acquire implements [driver.Store].
func (s *sessions) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if r.Limit > 1 {
		return nil, fmt.Errorf("%w: a semaphore needs mode=lease", driver.ErrUnsupported)
	}
	if p := s.pool.Stat(); p.AcquiredConns() >= p.MaxConns() {
		return nil, fmt.Errorf("all %d connections hold a lock or wait for one: raise max_conns, or use mode=lease",
			p.MaxConns())
	}
	s.ttl.Store(int64(r.TTL))
	c := &session{turn: make(chan struct{}, 1)}
	h := &driver.Hold{Request: *r, State: c}
	err := s.try(ctx, r.TTL/3, func(ctx context.Context) (err error) {
		if c.conn == nil {
			if c.conn, err = s.pool.Acquire(ctx); err != nil {
				return err
			}
		}
		h.ValidFrom = driver.Now()
		return c.conn.QueryRow(ctx, statement(trySQL, r), r.Name).Scan(&h.Token)
	})
	if c.conn == nil {
		return nil, err
	}
	held := err == nil && h.Token == 0
	switch {
	case held && !r.Wait:
		c.conn.Release()
		return nil, driver.ErrHeld
	case held:
		h.ValidFrom = driver.Now()
		err = c.conn.QueryRow(ctx, statement(waitSQL, r), r.Name).Scan(nil, &h.Token)
	}
	if err == nil {
		return h, nil
	}
	c.drop()
	if held && ctx.Err() != nil {
		return nil, driver.ErrHeld
	}
	return nil, failure(err)
}

// drop closes the connection, which may have a lock.
func (c *session) drop() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = c.conn.Conn().Close(ctx)
	c.conn.Release()
	c.conn = nil
}

// use runs f when nobody else uses the connection of a hold. If f fails, the connection is closed, and with it
// the lock is gone.
func use(ctx context.Context, h *driver.Hold, f func(*session) error) error {
	c, ok := h.State.(*session)
	if !ok {
		return driver.ErrUnsupported
	}
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return failure(ctx.Err())
	}
	if c.conn == nil {
		return driver.ErrLost
	}
	err := f(c)
	if err == nil {
		return nil
	}
	c.drop()
	if ctx.Err() != nil { // the server may not know yet
		return failure(ctx.Err())
	}
	return fmt.Errorf("%w: %w", driver.ErrLost, err)
}

// Renew implements [driver.Store].
func (s *sessions) Renew(ctx context.Context, holds []*driver.Hold) []error {
	return []error{use(ctx, holds[0], func(c *session) error { return c.conn.Ping(ctx) })}
}

// Release implements [driver.Store].
func (s *sessions) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	return use(ctx, h, func(c *session) error {
		if _, err := c.conn.Exec(ctx, statement(unlockSQL, &h.Request), h.Name); err != nil {
			return err
		}
		c.conn.Release()
		c.conn = nil
		return nil
	})
}

// List implements [driver.Store].
func (s *sessions) List(context.Context, string, bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		yield(driver.LockInfo{}, fmt.Errorf("%w: only mode=lease can list", driver.ErrUnsupported))
	}
}
