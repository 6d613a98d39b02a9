package once

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// Run is what is known of a key.
type Run struct {
	Key      string
	By       string    // the label of its lock; with Tx HOST/PROGRAM[PID]
	At       time.Time // when it began, or when it was done, by the clock of that host
	Until    time.Time // the key is remembered until then
	Done     bool      // else it runs, or was interrupted: then nobody has the lock once/KEY
	TooLarge bool      // it was done, but the result was not kept

	AtMostOnce bool // if it was interrupted, it does not run again before it is forgotten
}

// newRun reads a record. It gives a Run without Key if there is none.
func newRun(key, text string, left time.Duration) Run {
	var r record
	line, _, _ := strings.Cut(text, "\n")
	if err := json.Unmarshal([]byte(line), &r); err != nil || r.Run == "" {
		return Run{}
	}
	return Run{key, r.By, r.At, time.Now().Add(left), r.Done, r.TooLarge, r.AtMostOnce}
}

// Runs gives all keys that are remembered, in no order. It reads in pages, so that the store is never stopped by it.
// [SQL], [Memory] and *redislock.Store can do that; others give [driver.ErrUnsupported], unless they have the method
//
//	Kept(ctx context.Context, yield func(key, text string, left time.Duration) bool) error
//
// which calls yield with each key, the first 2,000 bytes of its text and how long it is still kept, until yield gives
// false. SQL has only a hash, which begins with "~", of a key that is longer than about 200 characters.
func Runs(ctx context.Context, results ResultStore) iter.Seq2[Run, error] {
	return func(yield func(Run, error) bool) {
		for e, err := range results.Scan(ctx, "") {
			if r := newRun(e.Key, e.Head, e.ExpiresIn); (err != nil || r.Key != "") && !yield(r, err) {
				return
			}
		}
	}
}

// program is who we are, as in the label of a lock.
var program = sync.OnceValue(func() string {
	host, _ := os.Hostname()
	return fmt.Sprintf("%s/%s[%d]", host, filepath.Base(os.Args[0]), os.Getpid())
})
