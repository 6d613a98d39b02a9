package mysqllock

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// party holds a name or waits for it.
type party struct {
	Owner, Label string
	Limit        int
	Token        uint64 // the time of its arrival
	Until        int64  // it is believed to live until then
}

// line is the row of a name: who holds it or waits for it, in order of arrival. Times are in microseconds since 1970,
// by the server's clock.
type line struct {
	name    string
	version uint64 // at least as large as all tokens so far
	now     int64
	asked   driver.Instant // our time before now
	parties []party
	changed bool // it is to be written
}

// next is the version of the line that is written, and the token of who joins it.
func (l *line) next() uint64 { return max(l.version+1, uint64(l.now)) }

func (l *line) index(owner string) int {
	return slices.IndexFunc(l.parties, func(p party) bool { return p.Owner == owner })
}

func (l *line) holders() int {
	return driver.CountHolders(l.parties, func(p party) int { return p.Limit })
}

// join adds r at the end, and gives its place. If it does not wait, it is added only if it holds then, or else -1.
func (l *line) join(r *driver.Request) int {
	n := len(l.parties)
	l.parties = append(l.parties, party{Owner: r.Owner, Label: r.Label, Limit: cmp.Or(r.Limit, 1), Token: l.next()})
	if !r.Wait && l.holders() <= n {
		l.parties = l.parties[:n]
		return -1
	}
	return n
}

// extend lets the party at i live for one more TTL.
func (l *line) extend(i int, ttl time.Duration) {
	l.parties[i].Until, l.changed = l.now+ttl.Microseconds(), true
}

// left is how long the party at i is still believed to live.
func (l *line) left(i int) time.Duration {
	return time.Duration(l.parties[i].Until-l.now) * time.Microsecond
}

// hex is for UNHEX: the character set of the connection may lack some of the text.
func hex[T string | []byte](text T) string { return fmt.Sprintf("%x", text) }

// now is the server's clock, whatever the time zone of the connection.
const now = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))"

// read gives lines without the parties whose time is over.
func (s *leases) read(ctx context.Context, where string, args ...any) (lines []*line, err error) {
	asked := driver.Now()
	rows, err := s.QueryContext(ctx, "SELECT name, version, "+now+", owner, CAST(label AS BINARY), places, token, "+
		"TIMESTAMPDIFF(MICROSECOND, '1970-01-01', until), CAST(others AS BINARY) FROM holdfast_locks WHERE "+where, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close() //nolint:errcheck // rows.Err tells
	for rows.Next() {
		l := line{asked: asked}
		var p party
		var others []byte
		err := rows.Scan(&l.name, &l.version, &l.now, &p.Owner, &p.Label, &p.Limit, &p.Token, &p.Until, &others)
		if err == nil {
			err = json.Unmarshal(others, &l.parties)
		}
		if err != nil {
			return nil, err
		}
		all := slices.Insert(l.parties, 0, p)
		l.parties = slices.DeleteFunc(slices.Clone(all), func(p party) bool { return p.Until <= l.now })
		l.changed = len(l.parties) < len(all) && p.Limit != 0 // else the name is free
		lines = append(lines, &l)
	}
	return lines, rows.Err()
}

// edit reads the line of a name, has f change it, and writes it, again if another was quicker. It gives the error of f,
// or ErrLost if there is no line. One that only lost parties whose time was over is written too, before the next may
// believe that it holds: a renewal may be on its way.
func (s *leases) edit(ctx context.Context, name string, limit time.Duration, f func(*line) error) (result error) {
	err := s.try(ctx, limit, func(ctx context.Context) error {
		for {
			lines, err := s.read(ctx, "name = ?", []byte(name))
			if err != nil || len(lines) == 0 {
				result = driver.ErrLost
				return err
			}
			result = f(lines[0])
			if !lines[0].changed {
				return nil
			}
			if n, err := s.write(ctx, lines[0]); n > 0 || err != nil {
				return err
			}
		}
	})
	return cmp.Or(err, result)
}

// write replaces the line that was read. It gives 0 if that has changed.
func (s *leases) write(ctx context.Context, l *line) (int64, error) {
	all := append(l.parties, party{})[:max(len(l.parties), 1)] // an empty one is that of a free name
	p := all[0]
	others, _ := json.Marshal(all[1:]) // it cannot fail
	changed, err := s.ExecContext(ctx, "UPDATE holdfast_locks SET owner = ?, label = UNHEX(?), places = ?, token = ?, "+
		"until = '1970-01-01' + INTERVAL ? MICROSECOND, others = UNHEX(?), version = ? WHERE name = ? AND version = ?",
		p.Owner, hex(p.Label), p.Limit, p.Token, p.Until, hex(others), l.next(), []byte(l.name), l.version)
	if err != nil {
		return 0, err
	}
	return changed.RowsAffected()
}

// exec runs a statement that changes rows. It gives their number and what LAST_INSERT_ID was set to.
func (s *leases) exec(
	ctx context.Context, limit time.Duration, run func(context.Context, ...any) (sql.Result, error), args ...any,
) (int, uint64, error) {
	var rows, id int64
	err := s.try(ctx, limit, func(ctx context.Context) error {
		result, err := run(ctx, args...)
		if err == nil {
			rows, _ = result.RowsAffected() // they do not fail
			id, _ = result.LastInsertId()
		}
		return err
	})
	return int(rows), uint64(id), err
}

// List implements [driver.Store].
func (s *leases) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		from, to := prefix, prefix+"\xff" // which is in no name
		if exact {
			to = prefix + "\x00"
		}
		for {
			var lines []*line
			err := s.try(ctx, patience, func(ctx context.Context) (err error) {
				lines, err = s.read(ctx, "name >= ? AND name < ? ORDER BY name LIMIT 1000", []byte(from), []byte(to))
				return err
			})
			if err != nil {
				yield(driver.LockInfo{Name: prefix}, err) // though some lines may have been read
				return
			}
			if len(lines) == 0 {
				return
			}
			for _, l := range lines {
				if len(l.parties) > 0 && !yield(l.record(), nil) {
					return
				}
				from = l.name + "\x00"
			}
		}
	}
}

func (l *line) record() driver.LockInfo {
	all, n := make([]driver.Contender, len(l.parties)), l.holders()
	for i, p := range l.parties {
		age := time.Duration(l.now-int64(p.Token)) * time.Microsecond
		all[i] = driver.Contender{Label: p.Label, Owner: p.Owner, Limit: p.Limit, Token: p.Token, Age: age, ExpiresIn: l.left(i)}
	}
	return driver.LockInfo{Name: l.name, Holders: all[:n:n], Waiters: all[n:]}
}
