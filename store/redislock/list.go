package redislock

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// listPatience bounds each request of a list.
const listPatience = 10 * time.Second

// List implements [driver.Store]. It goes through all keys of the database, 1,000 at a time.
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		if exact {
			s.look(ctx, []string{prefix}, yield)
			return
		}
		pattern := "holdfast:{??}:lock:" + escape.Replace(prefix) + "*"
		for keys, err := range s.keys(ctx, pattern) {
			if err != nil {
				yield(driver.LockInfo{}, err)
				return
			}
			for i, key := range keys {
				keys[i] = key[len("holdfast:{00}:lock:"):]
			}
			if !s.look(ctx, keys, yield) {
				return
			}
		}
	}
}

var escape = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// keys gives the keys that match a pattern, in pages.
func (s *Store) keys(ctx context.Context, pattern string) iter.Seq2[[]string, error] {
	return func(yield func([]string, error) bool) {
		nodes, err := s.client.Nodes(ctx)
		if err != nil {
			yield(nil, failure(err))
			return
		} else if nodes == nil {
			nodes = []Client{s.client}
		}
		seen := map[string]bool{} // a scan may give a key twice, and so do replicas
		for _, node := range nodes {
			for cursor := ""; cursor != "0"; {
				scan := []string{"SCAN", cmp.Or(cursor, "0"), "MATCH", pattern, "COUNT", "1000"}
				reply := s.patiently(ctx, node, 0, scan)[0]
				if err, ok := reply.(error); ok {
					yield(nil, err)
					return
				}
				page, _ := reply.([]any)
				cursor = texts(page)[0]
				fresh := slices.DeleteFunc(texts(page[1]), func(key string) bool {
					old := seen[key]
					seen[key] = true
					return old
				})
				if len(fresh) > 0 && !yield(fresh, nil) {
					return
				}
			}
		}
	}
}

// patiently is do within listPatience.
func (s *Store) patiently(ctx context.Context, c Client, keys int, commands ...[]string) []any {
	ctx, cancel := context.WithTimeout(ctx, listPatience)
	defer cancel()
	return s.do(ctx, c, keys, commands...)
}

// texts gives the values of a reply that is a list.
func texts(reply any) []string {
	values, _ := reply.([]any)
	all := make([]string, len(values))
	for i, v := range values {
		all[i] = fmt.Sprint(v)
	}
	return all
}

// look yields the records of names that are held.
func (s *Store) look(ctx context.Context, names []string, yield func(driver.LockInfo, error) bool) bool {
	calls := make([][]string, len(names))
	for i, name := range names {
		calls[i] = s.lists.call(name)
	}
	for i, reply := range s.run(ctx, listPatience, s.lists, calls...) {
		if err, ok := reply.(error); ok {
			yield(driver.LockInfo{}, err)
			return false
		}
		r := driver.LockInfo{Name: names[i]}
		for p := texts(reply); len(p) >= 5; p = p[5:] {
			if who := party(p); p[1] == "1" {
				r.Holders = append(r.Holders, who)
			} else {
				r.Waiters = append(r.Waiters, who)
			}
		}
		if r.Holders != nil && !yield(r, nil) {
			return false
		}
	}
	return true
}

// party reads what the script says of one: owner, whether it holds, ms left, age in ms, and data.
func party(p []string) driver.Contender {
	data := append(strings.SplitN(p[4], " ", 5), make([]string, 5)...) // it may be missing
	limit := int(number(data[1]))
	if limit == anyNumber {
		limit = -1
	}
	return driver.Contender{
		Owner: p[0], Label: data[4], Limit: limit, Token: uint64(number(data[0])),
		ExpiresIn: milliseconds(p[2]), Age: milliseconds(p[3]), TTL: milliseconds(data[2]),
	}
}

func number(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

func milliseconds(text string) time.Duration { return time.Duration(number(text)) * time.Millisecond }
