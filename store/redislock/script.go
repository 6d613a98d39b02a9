package redislock

import (
	"context"
	"crypto/sha1"
	_ "embed"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

var (
	//go:embed lua/common.lua
	commonLua string
	//go:embed lua/acquire.lua
	acquireLua string
	//go:embed lua/renew.lua
	renewLua string
	//go:embed lua/release.lua
	releaseLua string
	//go:embed lua/list.lua
	listLua string
)

type script struct{ sha, source string }

// newScript makes a script. In a Cluster the count of who hears a message leaves out those on other nodes.
func newScript(source string, cluster bool) *script {
	listeners := 1
	if cluster {
		listeners = 0
	}
	common := fmt.Sprintf("local listeners = %d\n", listeners) + commonLua
	source = strings.Replace(source, "-- common\n", common, 1)
	sum := sha1.Sum([]byte(source))
	return &script{sha: hex.EncodeToString(sum[:]), source: source}
}

// keyCount is how many keys a name has, and every script gets.
const keyCount = 5

// call makes the words of one run of a script. The names share 256 hash tags, and thus 256 counters.
func (s *script) call(name string, args ...string) []string {
	hash := crc32.ChecksumIEEE([]byte(name))
	tag := "holdfast:{" + hex.EncodeToString([]byte{byte(hash)}) + "}:"
	keys := tag + "lock:" + name + tag + "line:" + name + tag + "live:" + name + tag + "info:" + name + tag + "token"
	size := len(tag) + len("lock:") + len(name)
	words := make([]string, 0, 3+keyCount+len(args))
	words = append(words, "EVALSHA", s.sha, strconv.Itoa(keyCount),
		keys[:size], keys[size:2*size], keys[2*size:3*size], keys[3*size:4*size], keys[4*size:])
	return append(words, args...)
}

// run runs a script for each of the calls. It returns by the end of ctx and within limit.
func (s *Store) run(ctx context.Context, limit time.Duration, sc *script, calls ...[]string) []any {
	if end, ok := ctx.Deadline(); !ok || time.Until(end) > limit {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	replies := s.do(ctx, s.client, keyCount, calls...)
	for i, r := range replies {
		err, _ := r.(error)
		switch {
		case err == nil:
		case strings.HasPrefix(err.Error(), "NOSCRIPT"): // a new server, or after SCRIPT FLUSH
			calls[i][0], calls[i][1] = "EVAL", sc.source
			replies[i] = s.do(ctx, s.client, keyCount, calls[i])[0]
		case strings.HasPrefix(err.Error(), "WRONGTYPE"):
			replies[i] = fmt.Errorf("%w: %s, or a key beside it", err, calls[i][3])
		}
	}
	return replies
}

// do sends commands. A client may overrun ctx, but do does not.
func (s *Store) do(ctx context.Context, c Client, keys int, commands ...[]string) []any {
	var replies []any
	if ours, _ := c.(client); ours.own && s.answered.Load() {
		replies = c.Do(ctx, keys, commands...) // it overruns ctx only while it connects
	} else {
		done := make(chan []any, 1)
		go func() { done <- c.Do(ctx, keys, commands...) }()
		select {
		case replies = <-done:
		case <-ctx.Done():
			replies = make([]any, len(commands))
			for i := range replies {
				replies[i] = fmt.Errorf("%w: %w", driver.ErrUnavailable, ctx.Err())
			}
		}
	}
	answered := true
	for i, r := range replies {
		if err, ok := r.(error); ok {
			replies[i] = failure(err)
			answered = false
		}
	}
	if s.answered.Load() != answered {
		s.answered.Store(answered)
	}
	return replies
}

// passing matches answers of a server that may change by themselves. Redis 6.2 has them amid the text if a script
// met them.
var passing = regexp.MustCompile(
	"(READONLY|LOADING|MASTERDOWN|CLUSTERDOWN|TRYAGAIN|BUSY|OOM|NOREPLICAS|MISCONF|max number of clients) ")

// failure makes such an answer ErrUnavailable.
func failure(err error) error {
	if errors.Is(err, driver.ErrUnavailable) || !passing.MatchString(err.Error()) {
		return err
	}
	return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
}
