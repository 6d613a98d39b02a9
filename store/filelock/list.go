package filelock

import (
	"context"
	"errors"
	"io/fs"
	"iter"
	"os"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// List implements [driver.Store]. It neither locks nor writes a file, so a paused process cannot block it.
func (s *store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		paths := []string{s.path(prefix)}
		if !exact {
			var err error
			if paths, err = s.lockFiles(); err != nil {
				yield(driver.LockInfo{}, err)
				return
			}
		}
		for _, path := range paths {
			if err := ctx.Err(); err != nil {
				yield(driver.LockInfo{}, err)
				return
			}
			info, err := inspect(path)
			matches := len(info.Holders) > 0 && strings.HasPrefix(info.Name, prefix)
			if !matches && (err == nil || errors.Is(err, errForeign) && !exact) {
				continue
			}
			if !yield(info, err) {
				return
			}
		}
	}
}

// inspect returns the holders and waiters in a lock file. A missing file has none.
func inspect(path string) (driver.LockInfo, error) {
	opened, err := openNoFollow(path, os.O_RDONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return driver.LockInfo{}, nil
	}
	if err != nil {
		return driver.LockInfo{}, err
	}
	defer opened.Close() //nolint:errcheck // only read

	q := newQueue(&file{File: opened})
	defer q.recycle()
	// A slot that is being written is intact a moment later. One that a power failure has erased never is.
	const maxReads = 3
	for range maxReads {
		stat, err := opened.Stat()
		if err != nil {
			return driver.LockInfo{}, err
		}
		intact, err := q.read(stat.Size())
		if err != nil {
			return driver.LockInfo{}, err
		}
		if intact {
			break
		}
	}
	return q.describe(), nil
}

// describe lists the entries that are alive.
func (q *queue) describe() driver.LockInfo {
	var all []driver.Contender
	for _, e := range q.entries {
		if !q.file.isAlive(e, q.now) {
			continue
		}
		c := driver.Contender{
			Label: string(e.label), Owner: string(e.owner), Limit: e.limit, Token: e.token, TTL: e.ttl,
			Age: max(q.now.wall-100*time.Duration(e.token), 0), // see join
		}
		if e.state != bound || driver.IsRetired(c.Owner) || !q.file.isPinned(e.token) {
			c.ExpiresIn = min(e.remaining(q.now), e.keep)
		}
		all = append(all, c)
	}
	n := driver.CountHolders(all, func(c driver.Contender) int { return c.Limit })
	return driver.LockInfo{Name: string(q.name), Holders: all[:n:n], Waiters: all[n:]}
}
