package redislock

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/fence"
)

// fencedLua runs the command in ARGV from 2 on, unless a larger token than ARGV[1] has come before.
const fencedLua = `
if (redis.call('GET', KEYS[2]) or '') > ARGV[1] then
  return redis.error_reply('STALE token')
end
redis.call('SET', KEYS[2], ARGV[1])
return redis.call(unpack(ARGV, 2))`

// Fenced runs a command that writes, whose second word is its only key, unless the key was written with a larger token
// before: then it fails with [fence.ErrStale]. The token is that of an exclusive lease:
//
//	_, err := store.Fenced(ctx, lease.Token(), "SET", "stock/7", "41")
//
// The largest token is kept beside the key, as {KEY}:token. The result is an int64, a string, []any or nil.
func (s *Store) Fenced(ctx context.Context, token uint64, command ...string) (any, error) {
	if token == 0 || len(command) < 2 {
		return nil, fmt.Errorf("%w: a command with a key, and a token, are needed", driver.ErrInvalid)
	}
	key := command[1]
	guard := "{" + key + "}:token"
	if i := strings.Index(key, "{"); i >= 0 && strings.Index(key[i:], "}") > 1 {
		guard = key + ":token" // the key has a hash tag of its own
	}
	args := append([]string{fmt.Sprintf("%020d", token)}, command...) // as texts, for Lua's numbers are not exact
	reply, err := s.eval(ctx, fencedLua, []string{key, guard}, args...)
	if err != nil && strings.Contains(err.Error(), "STALE token") {
		err = fence.ErrStale
	}
	return reply, err
}

// eval runs a script once.
func (s *Store) eval(ctx context.Context, script string, keys []string, args ...string) (any, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	words := append([]string{"EVAL", script, strconv.Itoa(len(keys))}, keys...)
	reply := s.do(ctx, s.client, len(keys), append(words, args...))[0]
	if err, ok := reply.(error); ok {
		return nil, err
	}
	return reply, nil
}
