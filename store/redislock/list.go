package redislock

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
)

// lockKeyPattern matches the part of a lock key that precedes the name, and has the same length.
const lockKeyPattern = "holdfast:{??}:lock:"

var globEscaper = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// List implements [driver.Store]. Unless exact is set, it scans the whole database, 1,000 keys at a time.
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		if exact {
			s.inspect(ctx, []string{prefix}, yield)
			return
		}
		for keys, err := range s.scanKeys(ctx, lockKeyPattern+globEscaper.Replace(prefix)+"*") {
			if err != nil {
				yield(driver.LockInfo{}, err)
				return
			}
			names := make([]string, len(keys))
			for i, key := range keys {
				names[i] = key[len(lockKeyPattern):]
			}
			if !s.inspect(ctx, names, yield) {
				return
			}
		}
	}
}

// scanKeys yields pages of the keys that match a glob pattern, on all nodes.
func (s *Store) scanKeys(ctx context.Context, pattern string) iter.Seq2[[]string, error] {
	return func(yield func([]string, error) bool) {
		nodes, err := s.nodes(ctx)
		if err != nil {
			yield(nil, err)
			return
		}
		seen := map[string]bool{} // SCAN can return a key twice, and replicas repeat their primary's keys
		for _, node := range nodes {
			for cursor := ""; cursor != "0"; {
				scan := []string{"SCAN", cmp.Or(cursor, "0"), "MATCH", pattern, "COUNT", "1000"}
				replies, err := s.query(ctx, node, 0, scan)
				if err != nil {
					yield(nil, err)
					return
				}
				page, _ := replies[0].([]any)
				cursor = toStrings(page)[0]
				keys := slices.DeleteFunc(toStrings(page[1]), func(key string) bool {
					duplicate := seen[key]
					seen[key] = true
					return duplicate
				})
				if len(keys) > 0 && !yield(keys, nil) {
					return
				}
			}
		}
	}
}

// nodes returns the nodes of a Cluster, or else the only server.
func (s *Store) nodes(ctx context.Context) ([]Client, error) {
	nodes, err := s.client.Nodes(ctx)
	if err != nil {
		return nil, classify(err)
	}
	if nodes == nil {
		nodes = []Client{s.client}
	}
	return nodes, nil
}

// inspect yields the named locks that have contenders, and reports whether iteration should continue.
func (s *Store) inspect(ctx context.Context, names []string, yield func(driver.LockInfo, error) bool) bool {
	commands := make([][]string, len(names))
	for i, name := range names {
		commands[i] = listScript.command(name)
	}
	var replies []any
	err := s.gateFor(names[0]).Do(ctx, func(ctx context.Context) error {
		replies = s.run(ctx, listScript, commands...)
		return firstError(replies...)
	})
	if err != nil {
		yield(driver.LockInfo{}, err)
		return false
	}
	for i, reply := range replies {
		info := driver.LockInfo{Name: names[i]}
		rows, _ := reply.([]any)
		for _, row := range rows {
			if c, holds := parseContender(toStrings(row)); holds {
				info.Holders = append(info.Holders, c)
			} else {
				info.Waiters = append(info.Waiters, c)
			}
		}
		if len(rows) > 0 && !yield(info, nil) {
			return false
		}
	}
	return true
}

// parseContender parses one row of the result of lua/list.lua.
func parseContender(row []string) (c driver.Contender, holds bool) {
	c = driver.Contender{
		Owner: row[1], Label: row[2], Limit: int(parseInt(row[3])), Token: uint64(parseInt(row[4])),
		TTL: parseMillis(row[5]), ExpiresIn: parseMillis(row[6]), Age: parseMillis(row[7]),
	}
	if c.Limit == sharedLimit {
		c.Limit = driver.SharedLimit
	}
	return c, row[0] == "1"
}
