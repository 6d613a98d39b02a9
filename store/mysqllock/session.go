package mysqllock

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// sessions is the store of the modes session and row, in which a hold is a connection.
type sessions struct{ *database }

// session is the state of a hold.
type session struct {
	*sql.Conn
	turn chan struct{} // has an element while a call uses the connection
}

// longestWait is that of one statement, in seconds.
const longestWait = 1200

// settings are those of our connections. The server ends one that is silent for longer than its lock is trusted.
func (d *database) settings() map[string]string {
	if d.mode == byLease {
		return map[string]string{"autocommit": "1"}
	}
	seconds := (time.Duration(d.ttl.Load()) + 2*time.Second - 1) / time.Second
	return map[string]string{
		"autocommit":               map[string]string{byName: "1", byRow: "0"}[d.mode],
		"innodb_lock_wait_timeout": strconv.Itoa(longestWait),
		"time_zone":                "'+00:00'",
		"wait_timeout":             strconv.Itoa(int(seconds)),
	}
}

// Acquire implements [driver.Store].
func (s *sessions) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if !r.Exclusive() {
		return nil, fmt.Errorf("%w: with mode=%s all locks are exclusive", driver.ErrUnsupported, s.mode)
	}
	if p := s.Stats(); p.InUse >= p.MaxOpenConnections {
		return nil, fmt.Errorf("%d connections hold locks or wait for them: max_conns allows more", p.InUse)
	}
	s.ttl.Store(int64(r.TTL))
	first, cancel := context.WithTimeout(ctx, r.TTL/3)
	defer cancel()
	made, err := s.Conn(first)
	if err != nil {
		return nil, s.failure(err)
	}
	// The first statement shows whether the server answers. It waits for a second, if there is time: who gets the name
	// by then needs no other statement.
	seconds := 0
	if end, ok := ctx.Deadline(); r.Wait && s.mode == byName && (!ok || time.Until(end) > 2*time.Second) {
		seconds = 1
	}
	c := &session{made, make(chan struct{}, 1)}
	h := &driver.Hold{Request: *r, ValidFrom: driver.Now(), State: c}
	h.Token, err = s.lock(ctx, c, r, seconds)
	var held error
	for r.Wait && errors.Is(err, driver.ErrHeld) {
		held, h.ValidFrom = err, driver.Now()
		h.Token, err = s.lock(ctx, c, r, longestWait)
	}
	if err == nil {
		return h, nil
	}
	if errors.Is(err, driver.ErrHeld) {
		_ = c.Close() // another may use it
	} else {
		c.drop()
	}
	if held == nil && seconds > 0 && ctx.Err() != nil { // the server may wait, or stand still
		short, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second/4)
		defer cancel()
		if s.kill(short, r.Owner) == nil {
			held = driver.ErrHeld
		}
	}
	if held != nil && ctx.Err() != nil {
		return nil, held // the server may go on waiting, until Release
	}
	return nil, err
}

// lock waits for so many seconds. Its statement begins with a comment by which Release finds it.
func (s *sessions) lock(ctx context.Context, c *session, r *driver.Request, seconds int) (token uint64, err error) {
	// The token is the time after the wait: only SYSDATE runs on during a statement.
	const clock = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', SYSDATE(6))"
	statement := fmt.Sprintf("%sIF(GET_LOCK('%s', %d), %s, 0)", comment(r.Owner), key(r), seconds, clock)
	if s.mode == byRow {
		statement = fmt.Sprintf("%s%s FROM holdfast_rows WHERE name = x'%x' FOR UPDATE", comment(r.Owner), clock, r.Name)
		if seconds == 0 {
			statement += " NOWAIT"
		}
	}
	err = s.try(ctx, r.TTL/3+time.Duration(seconds)*time.Second, func(ctx context.Context) error {
		answer, err := c.run(ctx, statement)
		for err == nil && answer == nil {
			if err = c.insert(ctx, r.Name); err == nil {
				answer, err = c.run(ctx, statement)
			}
		}
		now, _ := answer.(int64)
		token = uint64(now)
		if n := number(err); n == errLockTimeout || n == errNoWait || err == nil && token == 0 {
			return driver.ErrHeld
		}
		return err
	})
	return token, err
}

func comment(owner string) string { return "SELECT /* " + driver.EscapeName(owner, 64) + " */ " }

func key(r *driver.Request) string { return driver.EscapeName(r.Name, 64) }

// insert makes the row of a name, which is never removed. The statement before has locked the gap where it belongs,
// and another may have made and locked the row meanwhile.
func (c *session) insert(ctx context.Context, name string) error {
	for _, statement := range []string{
		"COMMIT", "SET SESSION innodb_lock_wait_timeout = 1",
		fmt.Sprintf("INSERT IGNORE INTO holdfast_rows (name) VALUES (x'%x')", name),
		"COMMIT", fmt.Sprint("SET SESSION innodb_lock_wait_timeout = ", longestWait),
	} {
		if _, err := c.run(ctx, statement); err != nil && number(err) != errLockTimeout {
			return err
		}
	}
	return nil
}

func (c *session) run(ctx context.Context, statement string) (answer sqldriver.Value, err error) {
	err = c.Raw(func(inner any) (err error) {
		ours, _ := inner.(*conn) // they all are
		answer, err = ours.run(ctx, statement)
		return err
	})
	return answer, err
}

// drop closes a connection that may hold a lock.
func (c *session) drop() { _ = c.Raw(func(any) error { return sqldriver.ErrBadConn }) }

// use runs a statement when no other call uses the connection of a hold. If it fails, the connection is closed, and
// with it the lock is gone.
func (s *sessions) use(ctx context.Context, c *session, statement string) error {
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return s.failure(ctx.Err())
	}
	_, err := c.run(ctx, statement)
	if err == nil {
		return nil
	}
	c.drop()
	if ctx.Err() != nil { // the server may not know yet
		return s.failure(ctx.Err())
	}
	return fmt.Errorf("%w: %w", driver.ErrLost, err)
}

// Renew implements [driver.Store]. A connection that answers has its lock.
func (s *sessions) Renew(ctx context.Context, holds []*driver.Hold) []error {
	c, ok := holds[0].State.(*session)
	if !ok {
		return []error{driver.ErrUnsupported}
	}
	return []error{s.use(ctx, c, "DO 0")}
}

// Release implements [driver.Store].
func (s *sessions) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	c, ok := h.State.(*session)
	if !ok {
		return s.kill(ctx, h.Owner)
	}
	statement := "COMMIT"
	if s.mode == byName {
		statement = "DO RELEASE_LOCK('" + key(&h.Request) + "')"
	}
	err := s.use(ctx, c, statement)
	if err == nil {
		err = c.Close()
	}
	return err
}

// kill ends the statement of a wait that was given up: the server would go on waiting.
func (s *sessions) kill(ctx context.Context, owner string) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var id int64
	const find = "SELECT id FROM information_schema.processlist WHERE LEFT(info, ?) = ?"
	begin := comment(owner)
	err := s.QueryRowContext(ctx, find, len(begin), begin).Scan(&id)
	if errors.Is(err, sql.ErrNoRows) {
		return driver.ErrLost
	}
	if err == nil {
		_, err = s.ExecContext(ctx, "KILL "+strconv.FormatInt(id, 10))
	}
	if number(err) == errNoThread { // it has ended
		return nil
	}
	return s.failure(err)
}

// List implements [driver.Store].
func (s *sessions) List(context.Context, string, bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) { yield(driver.LockInfo{}, driver.ErrUnsupported) }
}
