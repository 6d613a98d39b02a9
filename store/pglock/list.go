package pglock

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-go/holdfast/driver"
)

const listSQL = `SELECT name, parties, ` + nowSQL + ` FROM holdfast_locks WHERE name >= $1 ORDER BY name LIMIT $2`

// List implements [driver.Store].
func (s *leases) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		for from, names := prefix, 1; ; names = 1000 {
			page, err := s.page(ctx, from, names)
			if err != nil {
				yield(driver.LockInfo{Name: prefix}, err)
				return
			}
			for _, r := range page {
				if exact && r.Name != prefix || !strings.HasPrefix(r.Name, prefix) {
					return
				}
				if len(r.Holders) > 0 && !yield(r, nil) { // else all are dead
					return
				}
				from = r.Name + "\x01" // which no name has in it
			}
			if exact || len(page) == 0 {
				return
			}
		}
	}
}

func (s *leases) page(ctx context.Context, from string, names int) (page []driver.LockInfo, err error) {
	err = s.try(ctx, patience, func(ctx context.Context) error {
		rows, _ := s.pool.Query(ctx, listSQL, from, names) // CollectRows gives its error
		page, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (r driver.LockInfo, err error) {
			var line []party
			var now int64
			err = row.Scan(&r.Name, &line, &now)
			line = slices.DeleteFunc(line, func(p party) bool { return p.Until <= now })
			all, n := make([]driver.Contender, len(line)), holders(line)
			for i, p := range line {
				p.Limit = cmp.Or(p.Limit, -1)
				p.Age, p.ExpiresIn = time.Duration(now-p.Since)*time.Microsecond, time.Duration(p.Until-now)*time.Microsecond
				all[i] = p.Contender
			}
			r.Holders, r.Waiters = all[:n:n], all[n:]
			return r, err
		})
		return err
	})
	return page, err
}
