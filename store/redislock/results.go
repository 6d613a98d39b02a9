package redislock

import (
	"context"
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/once"
)

const resultPrefix = "holdfast:result:"

// loadLua reads a key with GETEX, which changes nothing here but counts as a write. A replica therefore rejects it
// instead of returning stale data.
const loadLua = "return redis.call('GETEX', KEYS[1])"

const compareAndSwapLua = `
if (redis.call('GETEX', KEYS[1]) or '') ~= ARGV[1] then
  return 0
end
redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3])
return 1`

// headLua returns the start of a value and its remaining TTL in milliseconds.
const headLua = "return {redis.call('GETRANGE', KEYS[1], 0, ARGV[1]), redis.call('PTTL', KEYS[1])}"

// Results implements [once.ResultProvider]. Each record is a string key that begins with "holdfast:result:", and is
// only as durable as the server's persistence, replication and eviction settings make it.
func (s *Store) Results(context.Context) (once.ResultStore, error) { return resultStore{s}, nil }

type resultStore struct{ store *Store }

func (r resultStore) Load(ctx context.Context, key string) (string, error) {
	reply, err := r.store.eval(ctx, loadLua, []string{resultPrefix + key})
	value, _ := reply.(string)
	return value, err
}

func (r resultStore) CompareAndSwap(ctx context.Context, key, old, value string, ttl time.Duration) (bool, error) {
	reply, err := r.store.eval(ctx, compareAndSwapLua, []string{resultPrefix + key}, old, value, formatMillis(ttl))
	return reply == int64(1), err
}

func (r resultStore) Scan(ctx context.Context, prefix string) iter.Seq2[once.Entry, error] {
	return func(yield func(once.Entry, error) bool) {
		for keys, err := range r.store.scanKeys(ctx, resultPrefix+"*") {
			if err != nil {
				yield(once.Entry{}, err)
				return
			}
			var calls [][]string
			for _, key := range keys {
				if strings.HasPrefix(key, resultPrefix+prefix) {
					calls = append(calls, []string{"EVAL", headLua, "1", key, strconv.Itoa(once.HeadSize - 1)})
				}
			}
			if calls == nil {
				continue
			}
			replies, err := r.store.query(ctx, r.store.client, 1, calls...)
			if err != nil {
				yield(once.Entry{}, err)
				return
			}
			for i, reply := range replies {
				fields := toStrings(reply)
				e := once.Entry{Key: calls[i][3][len(resultPrefix):], Head: fields[0], ExpiresIn: parseMillis(fields[1])}
				if e.Head != "" && !yield(e, nil) { // an empty head means that the key has just expired
					return
				}
			}
		}
	}
}

func (resultStore) MaxValueSize() int { return once.MaxSize }
