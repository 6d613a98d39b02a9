package redislock

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// run sends commands created by sc.command and returns one reply for each.
func (s *Store) run(ctx context.Context, sc *script, commands ...[]string) []any {
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > driver.RequestTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, driver.RequestTimeout)
		defer cancel()
	}
	replies := s.do(ctx, s.client, sc.numKeys, commands...)

	// retry resends, in one pipeline, the commands that the server rejected with the given error code.
	retry := func(code string, numKeys int, rewrite func([]string) []string) {
		var indexes []int
		var rewritten [][]string
		for i, reply := range replies {
			if hasCode(reply, code) {
				indexes, rewritten = append(indexes, i), append(rewritten, rewrite(commands[i]))
			}
		}
		if indexes != nil {
			for i, reply := range s.do(ctx, s.client, numKeys, rewritten...) {
				replies[indexes[i]] = reply
			}
		}
	}
	retry("NOSCRIPT", sc.numKeys, sc.withSource)
	if sc == renewScript || sc == releaseScript {
		// While a slot migrates, Redis Cluster rejects a multi-key command unless all of its keys exist.
		retry("TRYAGAIN", 1, sc.withLockKeyOnly)
	}
	for i, reply := range replies {
		if err, ok := reply.(error); ok && hasCode(err, "WRONGTYPE") {
			replies[i] = fmt.Errorf("key %s or one of its queue keys: %w", commands[i][firstKey], err)
		}
	}
	return replies
}

// do is like c.Do, but returns as soon as ctx is done and classifies the errors.
func (s *Store) do(ctx context.Context, c Client, numKeys int, commands ...[]string) []any {
	var replies []any
	if s.connected != nil && s.connected.Load() {
		replies = c.Do(ctx, numKeys, commands...)
	} else {
		done := make(chan []any, 1)
		go func() { done <- c.Do(ctx, numKeys, commands...) }()
		select {
		case replies = <-done:
		case <-ctx.Done():
			replies = slices.Repeat([]any{unavailable(ctx.Err())}, len(commands))
		}
	}
	connected := true
	for i, reply := range replies {
		if err, ok := reply.(error); ok {
			replies[i], connected = classify(err), false
		}
	}
	if s.connected != nil {
		s.connected.Store(connected)
	}
	if slices.ContainsFunc(replies, isDemoted) {
		s.subscription.reconnect()
	}
	return replies
}

// doWithTimeout calls do with the request timeout.
func (s *Store) doWithTimeout(ctx context.Context, c Client, numKeys int, commands ...[]string) []any {
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	return s.do(ctx, c, numKeys, commands...)
}

// hasCode reports whether reply is an error with the given Redis error code. The code is not always a prefix: Redis
// 6.2 wraps errors raised inside a script.
func hasCode(reply any, code string) bool {
	err, ok := reply.(error)
	return ok && strings.Contains(err.Error(), code+" ")
}

// isDemoted reports whether reply suggests that another server has become the primary.
func isDemoted(reply any) bool {
	return hasCode(reply, "READONLY") || hasCode(reply, "MASTERDOWN") || hasCode(reply, "NOREPLICAS")
}

var temporaryError = regexp.MustCompile(`\b(READONLY|MASTERDOWN|NOREPLICAS|LOADING|CLUSTERDOWN|TRYAGAIN|MOVED|ASK|` +
	`BUSY|OOM|MISCONF|max number of clients|non local key|cluster is down)\b`)

// classify wraps temporary server errors in ErrUnavailable.
func classify(err error) error {
	if errors.Is(err, driver.ErrUnavailable) || !temporaryError.MatchString(err.Error()) {
		return err
	}
	return unavailable(err)
}

func unavailable(err error) error { return fmt.Errorf("%w: %w", driver.ErrUnavailable, err) }

// toStrings returns the elements of an array reply as strings.
func toStrings(reply any) []string {
	values, _ := reply.([]any)
	result := make([]string, len(values))
	for i, v := range values {
		result[i] = fmt.Sprint(v)
	}
	return result
}

// parseInt returns 0 if s is not a decimal integer.
func parseInt(s string) int64 {
	n, _ := strconv.ParseInt(s, 10, 64)
	return n
}

func parseMillis(s string) time.Duration { return time.Duration(parseInt(s)) * time.Millisecond }

// formatMillis formats d as a number of milliseconds, rounding up.
func formatMillis(d time.Duration) string {
	ms := d.Milliseconds()
	if d%time.Millisecond > 0 {
		ms++
	}
	return strconv.FormatInt(ms, 10)
}
