package redislock

import (
	"context"
	"time"
)

const swapLua = `
if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then
  return 0
end
redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3])
return 1`

const resultPrefix = "holdfast:once:"

// Load gives a result that package once keeps here. With Swap it makes the store a once.Results.
func (s *Store) Load(ctx context.Context, key string) (string, error) {
	reply, err := s.eval(ctx, "return redis.call('GET', KEYS[1])", []string{resultPrefix + key})
	text, _ := reply.(string)
	return text, err
}

// Swap replaces what Load gives, if it is old, for the time keep.
func (s *Store) Swap(ctx context.Context, key, old, text string, keep time.Duration) (bool, error) {
	reply, err := s.eval(ctx, swapLua, []string{resultPrefix + key}, old, text, millis(keep))
	return reply == int64(1), err
}

// keptLua gives the beginning of a result, and for how many ms it is still kept.
const keptLua = "return {redis.call('GETRANGE', KEYS[1], 0, 1999), redis.call('PTTL', KEYS[1])}"

// Kept lists the results, for once.Runs. It goes through all keys of the database, 1,000 at a time.
func (s *Store) Kept(ctx context.Context, yield func(key, text string, left time.Duration) bool) error {
	for keys, err := range s.keys(ctx, resultPrefix+"*") {
		if err != nil {
			return err
		}
		calls := make([][]string, len(keys))
		for i, key := range keys {
			calls[i] = []string{"EVAL", keptLua, "1", key}
		}
		for i, reply := range s.patiently(ctx, s.client, 1, calls...) {
			if err, ok := reply.(error); ok {
				return err
			}
			kept := texts(reply) // of a result that has just ended, the text is ""
			if !yield(keys[i][len(resultPrefix):], kept[0], milliseconds(kept[1])) {
				return nil
			}
		}
	}
	return nil
}
