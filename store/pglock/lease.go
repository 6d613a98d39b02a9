package pglock

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/holdfast-go/holdfast/driver"
)

// leases keeps locks as rows of a table, one for each name. Who is alone comes and goes by one cheap statement. All
// changes are made by single statements, which read and write the newest row, whatever the isolation of the database.
type leases struct {
	*database

	channel string // on which our waiters are notified
	ctx     context.Context
	cancel  context.CancelFunc
	start   sync.Once   // of the subscription, by the first who must wait
	listens atomic.Bool // the subscription has begun
	waiters sync.Map    // the channels of those who wait, by owner
}

// party holds a name or waits for it. Times are in microseconds since 1970, by the server's clock.
type party struct {
	driver.Contender       // without times. A Limit of 0 is any number
	Since, Until     int64 // it arrived, and is believed to live
}

func holders(line []party) int {
	return driver.CountHolders(line, func(p party) int { return p.Limit })
}

// limit is nil, which means null, if any number may hold together.
func limit(r *driver.Request) any {
	if r.Limit < 0 {
		return nil
	}
	return max(r.Limit, 1)
}

const (
	nowSQL = `(extract(epoch FROM statement_timestamp()) * 1000000)::bigint`

	// partySQL is a new party. The lock is until the end of the transaction, so that tokens grow in the order in which
	// they are written.
	partySQL = `CASE WHEN pg_advisory_xact_lock(1752132708, hashtext($1)) IS NOT NULL THEN jsonb_build_array(
	jsonb_build_object('owner', $2::text, 'label', $3::text, 'limit', $4::int, 'token', nextval('holdfast_tokens'),
		'since', ` + nowSQL + `, 'until', ` + nowSQL + ` + $5::bigint, 'channel', $6::text)) END`

	// takeSQL takes a name that nobody has.
	takeSQL = `INSERT INTO holdfast_locks (name, parties) VALUES ($1, ` + partySQL + `)
ON CONFLICT DO NOTHING RETURNING (parties->0->'token')::bigint`

	// joinSQL removes the dead and lets owner live for one more TTL. It adds it if it waits or holds then.
	joinSQL = `
UPDATE holdfast_locks SET parties = (
	SELECT coalesce(jsonb_agg(CASE p->>'owner' WHEN $2 THEN
			p || jsonb_build_object('until', ` + nowSQL + ` + $5::bigint) ELSE p END), '[]') ||
		CASE WHEN bool_or(p->>'owner' = $2) OR NOT $7 AND count(*) >= least(min((p->>'limit')::int), $4::int)
		THEN '[]' ELSE ` + partySQL + ` END
	FROM jsonb_array_elements(parties) p WHERE p->>'owner' = $2 OR (p->'until')::bigint > ` + nowSQL + `)
WHERE name = $1 RETURNING parties, ` + nowSQL
)

// Acquire implements [driver.Store].
func (s *leases) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	called := make(chan struct{}, 1)
	s.waiters.Store(r.Owner, called)
	defer s.waiters.Delete(r.Owner)
	var held error
	for {
		h, wait, err := s.ask(ctx, r, held != nil)
		if !errors.Is(err, driver.ErrHeld) || !r.Wait {
			if err != nil && held != nil && ctx.Err() != nil {
				err = held
			}
			return h, err
		}
		held = err
		select {
		case <-called:
		case <-time.After(wait):
		case <-ctx.Done():
			return nil, held
		}
	}
}

// ask asks for a name once. With ErrHeld it tells after how long to ask again.
func (s *leases) ask(ctx context.Context, r *driver.Request, waits bool) (*driver.Hold, time.Duration, error) {
	h := &driver.Hold{Request: *r}
	var line []party
	var now int64
	err := s.try(ctx, r.TTL/3, func(ctx context.Context) error {
		for ; ; waits = !waits { // one of the statements finds the name, unless others come and go
			h.ValidFrom, line = driver.Now(), nil
			args := []any{r.Name, r.Owner, r.Label, limit(r), r.TTL.Microseconds(), s.channel, r.Wait}
			sql, to := joinSQL, []any{&line, &now}
			if !waits {
				sql, args, to = takeSQL, args[:6], []any{&h.Token}
			}
			if err := s.pool.QueryRow(ctx, sql, args...).Scan(to...); !errors.Is(err, pgx.ErrNoRows) {
				return err
			}
		}
	})
	if err != nil {
		return nil, 0, err
	}
	if line == nil {
		return h, 0, nil
	}
	held, i := holders(line), slices.IndexFunc(line, func(p party) bool { return p.Owner == r.Owner })
	if i >= 0 && i < held {
		h.Token = line[i].Token
		return h, 0, nil
	}
	if r.Wait && !s.pooler {
		s.start.Do(func() { go s.subscribe() })
	}
	wait := r.TTL / 3
	for _, p := range line[:max(i, 0)] {
		wait = min(wait, time.Duration(p.Until-now)*time.Microsecond)
	}
	if !s.listens.Load() {
		wait = min(wait, time.Duration(i-held+1)*50*time.Millisecond, 500*time.Millisecond)
	}
	return nil, wait + time.Millisecond, driver.HeldError(line[0].Label)
}

const renewSQL = `
UPDATE holdfast_locks SET parties = (
	SELECT jsonb_agg(CASE WHEN p->>'owner' = ANY($2::text[]) THEN
		p || jsonb_build_object('until', ` + nowSQL + ` + $3::bigint) ELSE p END)
	FROM jsonb_array_elements(parties) p)
WHERE name = ANY($1::text[]) AND parties <> '[]'
RETURNING name, ARRAY(SELECT p->>'owner' FROM jsonb_array_elements(parties) p)`

// Renew implements [driver.Store].
func (s *leases) Renew(ctx context.Context, holds []*driver.Hold) []error {
	names, owners := make([]string, len(holds)), make([]string, len(holds))
	ttl, renewed := time.Duration(0), map[string]bool{}
	for i, h := range holds {
		names[i], owners[i] = h.Name, h.Owner
		ttl = max(ttl, h.Request.TTL) // that of an adopted hold may be longer
	}
	err := s.try(ctx, ttl/3, func(ctx context.Context) error {
		rows, _ := s.pool.Query(ctx, renewSQL, names, owners, ttl.Microseconds()) // ForEachRow gives its error
		var name string
		var line []string
		_, err := pgx.ForEachRow(rows, []any{&name, &line}, func() error {
			for _, owner := range line {
				renewed[owner+name] = true
			}
			return nil
		})
		return err
	})
	errs := make([]error, len(holds))
	for i, h := range holds {
		if errs[i] = err; err == nil && !renewed[h.ID()] {
			errs[i] = driver.ErrLost
		}
	}
	return errs
}

const (
	asyncSQL = `set_config('synchronous_commit', 'off', true) <> ''`

	// freeSQL removes the name if nobody else is there.
	freeSQL = `DELETE FROM holdfast_locks
WHERE name = $1 AND jsonb_array_length(parties) < 2 AND coalesce(parties->0->>'owner', $2) = $2 AND ` + asyncSQL

	// leaveSQL removes owner from the line, and notifies those who did not hold before and do now.
	leaveSQL = `
WITH l AS (
	UPDATE holdfast_locks SET parties = (
		SELECT coalesce(jsonb_agg(p), '[]') FROM jsonb_array_elements(parties) p WHERE p->>'owner' <> $2)
	WHERE name = $1 AND parties @> jsonb_build_array(jsonb_build_object('owner', $2::text)) AND ` + asyncSQL + `
	RETURNING parties
), line AS (
	SELECT p->>'owner' AS owner, p->>'channel' AS channel, n, min((p->>'limit')::int) OVER (ORDER BY n) AS smallest
	FROM l, jsonb_array_elements(parties) WITH ORDINALITY AS e (p, n)
)
SELECT (SELECT jsonb_array_length(parties) FROM l),
	(SELECT count(pg_notify(channel, owner)) FROM line
		WHERE (n <= smallest) IS NOT FALSE AND (n < least(smallest, $3::int)) IS FALSE)`
)

// Release implements [driver.Store]. It does not wait for the disk, as the next who writes does.
func (s *leases) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	lost := false
	err := s.try(ctx, patience, func(ctx context.Context) error {
		done, err := s.pool.Exec(ctx, freeSQL, h.Name, h.Owner)
		if err != nil || done.RowsAffected() > 0 {
			return err
		}
		var others *int // null if it was not there
		err = s.pool.QueryRow(ctx, leaveSQL, h.Name, h.Owner, limit(&h.Request)).Scan(&others, nil)
		lost = others == nil
		if err == nil && !lost && *others == 0 {
			_, err = s.pool.Exec(ctx, freeSQL, h.Name, h.Owner)
		}
		return err
	})
	if err == nil && lost {
		return driver.ErrLost
	}
	return err
}

// Close implements [driver.Store].
func (s *leases) Close() error {
	s.cancel()
	return s.database.Close()
}

// subscribe receives the notifications of those who release. They only wake a waiter, which then asks. Who waited while
// nobody listened may have been notified in vain, so all ask when a subscription begins or ends.
func (s *leases) subscribe() {
	for s.ctx.Err() == nil {
		if c, err := s.pool.Acquire(s.ctx); err == nil {
			conn := c.Hijack()
			_, err = conn.Exec(s.ctx, "LISTEN "+pgx.Identifier{s.channel}.Sanitize())
			s.listens.Store(err == nil)
			s.wake("")
			for err == nil {
				var n *pgconn.Notification
				if n, err = conn.WaitForNotification(s.ctx); err == nil {
					s.wake(n.Payload)
				}
			}
			s.listens.Store(false)
			s.wake("")
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			_ = conn.Close(ctx)
			cancel()
		}
		driver.SleepJitter(s.ctx, 100*time.Millisecond)
	}
}

// wake lets a waiter ask, or all if owner is "".
func (s *leases) wake(owner string) {
	s.waiters.Range(func(o, called any) bool {
		if c, ok := called.(chan struct{}); ok && (o == owner || owner == "") {
			select {
			case c <- struct{}{}:
			default: // it will ask anyway
			}
		}
		return true
	})
}
