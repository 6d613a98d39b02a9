package mysqllock

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// leases is the store of mode=lease. The first party of a name has the columns of its row, since most are alone, and
// the others stand in one column as JSON. Who is alone comes and goes by one statement, and one renews many. Other
// changes are made here, and written by a statement that does nothing if the row has changed meanwhile. The row of a
// free name stays for a while, since its version makes tokens grow.
type leases struct {
	*database
	take, free *sql.Stmt    // prepared, since they are what most locks take
	cleaned    atomic.Value // the name up to which clean has looked
}

const (
	// takeSQL takes a free name, and fails if it is not free, since then the version is out of range. Its clock is that
	// of its beginning, and it may have waited for others. Columns are set from left to right.
	takeSQL = "INSERT INTO holdfast_locks (name, owner, label, places, token, version, until, others) " +
		"VALUES (?, ?, UNHEX(?), ?, LAST_INSERT_ID(" + now + "), token, UTC_TIMESTAMP(6) + INTERVAL ? MICROSECOND, '[]') " +
		"ON DUPLICATE KEY UPDATE version = GREATEST(version + 1, VALUES(token)) + places * 18446744073709551615, " +
		"token = LAST_INSERT_ID(version), owner = VALUES(owner), label = VALUES(label), places = VALUES(places), " +
		"until = VALUES(until)"
	freeSQL = "UPDATE holdfast_locks SET places = 0, until = '1970-01-01', version = version + 1 " +
		"WHERE name = ? AND owner = ? AND places <> 0 AND others = '[]'"
)

// newLeases makes the table too, if it is missing.
func newLeases(ctx context.Context, d *database) (*leases, error) {
	s := &leases{database: d}
	err := s.try(ctx, patience, func(ctx context.Context) (err error) {
		if s.take, err = s.PrepareContext(ctx, takeSQL); err == nil {
			s.free, err = s.PrepareContext(ctx, freeSQL)
		}
		return err
	})
	return s, err
}

// Close implements [driver.Store].
func (s *leases) Close() error {
	for _, prepared := range []*sql.Stmt{s.take, s.free} {
		if prepared != nil {
			_ = prepared.Close()
		}
	}
	return s.database.Close()
}

// Acquire implements [driver.Store].
func (s *leases) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	var held error
	asked, last, step := driver.Now(), 0, time.Duration(0)
	for moved := asked; ; {
		h, ahead, err := s.ask(ctx, r, held == nil)
		if err != nil && held != nil && ctx.Err() != nil {
			return nil, held
		}
		if !r.Wait || !errors.Is(err, driver.ErrHeld) {
			return h, err
		}
		held = err
		// The further back one stands, the less often he asks; and the slower the line moves, the less often do all.
		now := driver.Now()
		if ahead < last {
			step, moved = now.Sub(asked)/time.Duration(last-ahead), now
		}
		if ahead == 1 {
			step = 0 // the next one must not be late
		}
		asked, last = now, ahead
		pause := min(max(2*time.Millisecond, step/8, now.Sub(moved)/16), 100*time.Millisecond)
		if !driver.SleepJitter(ctx, min(time.Duration(ahead)*pause, r.TTL/4)) {
			return nil, held
		}
	}
}

// ask asks for a name once. With ErrHeld it tells how many must go before r holds.
func (s *leases) ask(ctx context.Context, r *driver.Request, first bool) (h *driver.Hold, ahead int, err error) {
	h = &driver.Hold{Request: *r}
	limit := min(r.TTL/3, patience)
	for ; ; first = true {
		h.ValidFrom = driver.Now()
		if first {
			_, h.Token, err = s.exec(ctx, limit, s.take.ExecContext,
				[]byte(r.Name), r.Owner, hex(r.Label), cmp.Or(r.Limit, 1), r.TTL.Microseconds())
			if err == nil {
				return h, 0, nil
			}
			if number(err) != errRange {
				return nil, 0, err
			}
		}
		err = s.edit(ctx, r.Name, limit, func(l *line) error {
			i := l.index(r.Owner)
			if i < 0 {
				i = l.join(r)
			}
			if i >= 0 && l.left(i) < r.TTL*2/3 {
				l.extend(i, r.TTL)
			}
			if holders := l.holders(); i < 0 || i >= holders {
				ahead = i - holders + 1
				return driver.HeldError(l.parties[0].Label)
			}
			h.Token = l.parties[i].Token
			h.ValidFrom = l.asked.Add(l.left(i) - r.TTL)
			return nil
		})
		if err == nil {
			return h, 0, nil
		}
		if !errors.Is(err, driver.ErrLost) { // else the row was removed meanwhile
			return nil, ahead, err
		}
	}
}

// Renew implements [driver.Store]. One statement renews all that are the first of their names. If it did not find some,
// halves are tried.
func (s *leases) Renew(ctx context.Context, holds []*driver.Hold) []error {
	ttl, n := time.Duration(0), len(holds)
	args := make([]any, 1+2*n)
	for i, h := range holds {
		ttl = max(ttl, h.Request.TTL) // that of an adopted hold may be longer
		args[1+i], args[1+n+i] = []byte(h.Name), h.Owner
	}
	args[0] = ttl.Microseconds()
	marks := strings.Repeat(", ?", n)[2:]
	statement := "UPDATE holdfast_locks SET until = UTC_TIMESTAMP(6) + INTERVAL ? MICROSECOND, version = version + 1 " +
		"WHERE name IN (" + marks + ") AND owner IN (" + marks + ") AND until > UTC_TIMESTAMP(6)"
	found, _, err := s.exec(ctx, ttl/3, func(ctx context.Context, args ...any) (sql.Result, error) {
		return s.ExecContext(ctx, statement, args...)
	}, args...)
	switch {
	case err != nil:
		return slices.Repeat([]error{err}, n)
	case found == n:
		return make([]error, n)
	case n > 1:
		return append(s.Renew(ctx, holds[:n/2]), s.Renew(ctx, holds[n/2:])...)
	}
	return []error{s.edit(ctx, holds[0].Name, ttl/3, func(l *line) error {
		i := l.index(holds[0].Owner)
		if i < 0 || i >= l.holders() {
			return driver.ErrLost
		}
		l.extend(i, ttl)
		return nil
	})}
}

// Release implements [driver.Store].
func (s *leases) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	n, _, err := s.exec(ctx, patience, s.free.ExecContext, []byte(h.Name), h.Owner)
	if n > 0 || err != nil {
		s.clean(ctx)
		return err
	}
	return s.edit(ctx, h.Name, patience, func(l *line) error {
		i := l.index(h.Owner)
		if i < 0 {
			return driver.ErrLost
		}
		l.parties, l.changed = slices.Delete(l.parties, i, i+1), true
		return nil
	})
}

// clean removes rows of names that nobody had for ten minutes: requests from before then are over, so tokens grow
// without them. One of a hundred calls looks at the next 200 rows. If it fails, another will do it.
func (s *leases) clean(ctx context.Context) {
	if rand.N(100) != 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	last, _ := s.cleaned.Load().(string)
	lines, _ := s.read(ctx, "name > ? ORDER BY name LIMIT 200", []byte(last))
	last = "" // after the last row it begins again
	var names []any
	for _, l := range lines {
		if last = l.name; len(l.parties) == 0 && l.version+600e6 < uint64(l.now) {
			names = append(names, []byte(l.name))
		}
	}
	s.cleaned.Store(last)
	if names != nil {
		_, _ = s.ExecContext(ctx, "DELETE FROM holdfast_locks WHERE name IN (?"+strings.Repeat(", ?", len(names)-1)+
			") AND until < UTC_TIMESTAMP(6) AND version < "+now+" - 600000000", names...)
	}
}
