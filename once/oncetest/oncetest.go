// Package oncetest is the conformance suite for implementations of [once.ResultStore].
//
// This package is not stable: a minor release may change it.
package oncetest

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/once"
)

// Run tests a result store in parallel subtests. Every call to open must return a client of the same store, and
// should register its cleanup with t. The store need not be empty. Run leaves keys behind, and takes a few seconds
// plus the store's expiry granularity. With the environment variable HOLDFAST_TEST_LONG=1, it takes a minute.
func Run(t *testing.T, open func(t *testing.T) once.ResultStore) {
	for name, test := range map[string]func(*suite){
		"CompareAndSwap": (*suite).testCompareAndSwap,
		"Delete":         (*suite).testDelete,
		"DeleteRace":     (*suite).testDeleteRace,
		"Contention":     (*suite).testContention,
		"NewKeys":        (*suite).testNewKeys,
		"Keys":           (*suite).testKeys,
		"LargeValues":    (*suite).testLargeValues,
		"Expiry":         (*suite).testExpiry,
		"OutlivesClient": (*suite).testOutlivesClient,
		"Admit":          (*suite).testAdmit,
		"Scan":           (*suite).testScan,
		"ScanPrefixes":   (*suite).testScanPrefixes,
	} {
		t.Run(name, func(t *testing.T) {
			if name != "Expiry" { // which has to begin alone
				t.Parallel()
			}
			test(&suite{T: t, open: open, store: open(t), prefix: rand.Text() + "/"})
		})
	}
}

// A suite is the state of one subtest. Its helpers take keys relative to prefix.
type suite struct {
	*testing.T
	open   func(*testing.T) once.ResultStore
	store  once.ResultStore
	prefix string
}

func (s *suite) load(key string) string {
	s.Helper()
	value, err := s.store.Load(s.Context(), s.prefix+key)
	if err != nil {
		s.Fatalf("Load(%.40q): %v", key, err)
	}
	return value
}

func (s *suite) wantValue(key, want string) {
	s.Helper()
	if got := s.load(key); got != want {
		s.Errorf("Load(%.40q) = %.40q (%d bytes), want %.40q (%d bytes)", key, got, len(got), want, len(want))
	}
}

func (s *suite) wantSwap(key, old, value string, ttl time.Duration, want bool) {
	s.Helper()
	if got, err := s.store.CompareAndSwap(s.Context(), s.prefix+key, old, value, ttl); got != want || err != nil {
		s.Errorf("CompareAndSwap(%.40q, %.40q, %.40q) = %v, %v; want %v", key, old, value, got, err, want)
	}
}

func (s *suite) wantDelete(key, old string, want bool) {
	s.Helper()
	if got, err := s.store.CompareAndDelete(s.Context(), s.prefix+key, old); got != want || err != nil {
		s.Errorf("CompareAndDelete(%.40q, %.40q) = %v, %v; want %v", key, old, got, err, want)
	}
}

func (s *suite) scan(prefix string) map[string]once.Entry {
	s.Helper()
	entries := map[string]once.Entry{}
	for e, err := range s.store.Scan(s.Context(), s.prefix+prefix) {
		if err != nil {
			s.Fatalf("Scan(%.40q): %v", prefix, err)
		}
		key := strings.TrimPrefix(e.Key, s.prefix)
		if _, seen := entries[key]; seen {
			s.Errorf("Scan(%.40q) yielded %.40q twice", prefix, key)
		}
		entries[key] = e
	}
	return entries
}

// wantKeys checks that a scan yields exactly those of the stored keys that begin with prefix. They must be sorted.
func (s *suite) wantKeys(prefix string, stored []string) {
	s.Helper()
	want := slices.DeleteFunc(slices.Clone(stored), func(key string) bool { return !strings.HasPrefix(key, prefix) })
	if got := slices.Sorted(maps.Keys(s.scan(prefix))); !slices.Equal(got, want) {
		s.Errorf("Scan(%.40q) = %.40q, want %.40q", prefix, got, want)
	}
}

func (s *suite) testCompareAndSwap() {
	s.wantSwap("k", "other", "a", time.Hour, false)
	s.wantValue("k", "")
	s.wantSwap("k", "", "a", time.Hour, true)
	s.wantSwap("k", "", "a", time.Hour, false)
	for _, old := range []string{"", "A", "a ", "a\x00"} {
		s.wantSwap("k", old, "b", time.Hour, false)
	}
	s.wantValue("k", "a")
	s.wantSwap("k", "a", "\x00\xff\n'\\", 101*365*24*time.Hour, true)
	s.wantValue("k", "\x00\xff\n'\\")
}

func (s *suite) testAdmit() {
	const wait = time.Minute // the other subtests may be using the same store
	// There are more of these than a store has permits, in case a failure keeps one.
	for range 1000 {
		err := s.store.Admit(s.Context(), wait, func() error { return driver.ErrUnavailable })
		if err != driver.ErrUnavailable { //nolint:errorlint // a refusal would match too
			s.Fatalf("Admit = %v, want the step's error", err)
		}
	}
	err := s.store.Admit(s.Context(), wait, func() error {
		s.wantSwap("k", "", "a", time.Hour, true)
		return nil
	})
	if err != nil {
		s.Fatalf("Admit: %v", err)
	}
	s.wantValue("k", "a")
}

func (s *suite) testDelete() {
	s.wantDelete("k", "a", false)
	s.wantSwap("k", "", "a", time.Hour, true)
	s.wantSwap("k2", "", "a", time.Hour, true)
	for _, old := range []string{"b", "A", "a ", "a\x00"} {
		s.wantDelete("k", old, false)
	}
	s.wantValue("k", "a")
	s.wantDelete("k", "a", true)
	s.wantDelete("k", "a", false)
	s.wantValue("k", "")
	if keys := slices.Collect(maps.Keys(s.scan("k"))); !slices.Equal(keys, []string{"k2"}) {
		s.Errorf("Scan yielded %q after a deletion, want only k2", keys)
	}
	s.wantSwap("k", "a", "b", time.Hour, false)
	s.wantSwap("k", "", "b", time.Hour, true)
}

// testDeleteRace swaps and deletes the same value at the same time. Exactly one of the two may succeed.
func (s *suite) testDeleteRace() {
	other := s.open(s.T)
	for i := range 20 {
		key := strconv.Itoa(i)
		s.wantSwap(key, "", "a", time.Hour, true)
		var swapped bool
		var swapErr error
		var wg sync.WaitGroup
		wg.Go(func() { swapped, swapErr = other.CompareAndSwap(s.Context(), s.prefix+key, "a", "b", time.Hour) })
		deleted, err := s.store.CompareAndDelete(s.Context(), s.prefix+key, "a")
		wg.Wait()
		if err != nil || swapErr != nil || swapped == deleted {
			s.Fatalf("CompareAndDelete = %v, %v and CompareAndSwap = %v, %v; want one success", deleted, err, swapped, swapErr)
		}
	}
}

// testContention increments a counter from several clients. A swap that is not atomic loses an increment.
func (s *suite) testContention() {
	const clients, increments = 4, 15
	var stores [clients]once.ResultStore
	for i := range stores {
		stores[i] = s.open(s.T)
	}
	var wg sync.WaitGroup
	for _, store := range stores {
		wg.Go(func() {
			for range increments {
				if err := increment(s.Context(), store, s.prefix+"counter"); err != nil {
					s.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	s.wantValue("counter", strconv.Itoa(clients*increments))
}

func increment(ctx context.Context, store once.ResultStore, key string) error {
	for {
		old, err := store.Load(ctx, key)
		if err != nil {
			return err
		}
		n, _ := strconv.Atoi(old) // a missing counter is 0
		if swapped, err := store.CompareAndSwap(ctx, key, old, strconv.Itoa(n+1), time.Hour); swapped || err != nil {
			return err
		}
	}
}

// testKeys uses keys that a collation, a pattern or a file system might confuse.
func (s *suite) testKeys() {
	long := strings.Repeat("X", driver.MaxNameLen-len(s.prefix)-1)
	keys := []string{
		"a", "A", "a ", "ä", "a/b", "a%2fb", "../a", "i7", "y7", "%", "_", "*", "?", "[a]", "{a}", `\`, "'", "🔒", "🔑",
		long + "1", long + "2",
	}
	for _, key := range keys {
		s.wantSwap(key, "", key, time.Hour, true)
	}
	slices.Sort(keys)
	for _, key := range keys {
		s.wantValue(key, key)
		s.wantKeys(key, keys)
	}
}

func (s *suite) testLargeValues() {
	size := s.store.MaxValueSize()
	if size < 64<<10 || size > once.MaxSize {
		s.Fatalf("MaxValueSize = %d, want between 64 KiB and %d", size, once.MaxSize)
	}
	base := strings.Repeat("\x00\xff\"\\", size/4+1)[:size-1]
	s.wantSwap("k", "", base+"1", time.Hour, true)
	s.wantSwap("k", base+"2", "small", time.Hour, false)
	s.wantSwap("k", base+"1", base+"2", time.Hour, true)
	s.wantValue("k", base+"2")
	if head := s.scan("k")["k"].Head; !strings.HasPrefix(head, base[:once.HeadSize]) {
		s.Errorf("Scan yielded %.40q (%d bytes), want the first %d bytes of the value", head, len(head), once.HeadSize)
	}
	s.wantSwap("k", base+"2", "small", time.Hour, true)
	s.wantSwap("k", "small", base+"1", time.Hour, true)
	s.wantDelete("k", base+"2", false)
	s.wantDelete("k", base+"1", true)
}

func (s *suite) testExpiry() {
	const ttl = 3 * time.Second
	// These writes must follow each other within the TTL, so they must not queue behind the other subtests' writers.
	s.wantSwap("extended", "", "a", ttl, true)
	s.wantSwap("extended", "a", "b", time.Hour, true)
	s.wantSwap("extended", "a", "c", ttl, false)
	s.wantSwap("unchanged", "", "a", ttl, true)
	s.wantSwap("unchanged", "", "b", time.Hour, false)
	s.Parallel()

	s.wantSwap("shortened", "", "a", time.Hour, true)
	start := time.Now()
	s.wantSwap("shortened", "a", "b", ttl, true)
	s.awaitExpiry("shortened")
	if elapsed := time.Since(start); elapsed < ttl-ttl/50 {
		s.Errorf("a key with a TTL of %v expired after %v", ttl, elapsed)
	}
	if entries := s.scan("shortened"); len(entries) > 0 {
		s.Errorf("Scan yielded an expired key: %v", entries)
	}
	s.wantSwap("shortened", "b", "c", time.Hour, false)
	s.wantDelete("shortened", "b", false)
	s.wantSwap("shortened", "", "d", time.Hour, true)
	s.wantValue("shortened", "d")
	s.awaitExpiry("unchanged")
	s.wantValue("extended", "b")
}

func (s *suite) awaitExpiry(key string) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
	defer cancel()
	for s.load(key) != "" {
		if !retry.SleepJitter(ctx, 100*time.Millisecond) {
			s.Fatalf("the key %q did not expire", key)
		}
	}
}

func (s *suite) testOutlivesClient() {
	s.Run("Writer", func(t *testing.T) {
		writer := &suite{T: t, store: s.open(t), prefix: s.prefix}
		writer.wantSwap("k", "", "a", time.Hour, true)
	})
	s.wantValue("k", "a")
}

func (s *suite) testScan() {
	const writers, keysPerWriter = 7, 150 // more than fit on a page of 1,000
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			for i := range keysPerWriter {
				key := fmt.Sprintf("%d/%d", w, i)
				s.wantSwap(key, "", key, time.Hour, true)
			}
		})
	}
	wg.Wait()

	entries := s.scan("")
	if len(entries) != writers*keysPerWriter {
		s.Errorf("Scan yielded %d entries, want %d", len(entries), writers*keysPerWriter)
	}
	for key, e := range entries {
		if e.Head != key || (e.ExpiresIn-time.Hour).Abs() > 10*time.Minute {
			s.Fatalf("Scan yielded %+v, want the value %q expiring in about an hour", e, key)
		}
	}
	for range s.store.Scan(s.Context(), s.prefix) {
		s.wantValue("0/0", "0/0")
		break // the runtime panics if Scan yields again
	}
}

// testScanPrefixes uses prefixes that are special in a glob pattern, a regular expression or LIKE, or that end at the
// edge of a range of characters.
func (s *suite) testScanPrefixes() {
	keys := []string{
		"a", "ab", "a*b", "a?b", "a.b", "a%b", "a_b", "a[b]", "a[^b]", "a[a-c]", `a\b`, `a\\b`, `a\*b`, "a{b}c", "a(b|c)",
		"a~b", "aäb", "a\U0010ffff\U0010ffff", "b",
	}
	prefixes := map[string]bool{}
	for _, key := range keys {
		s.wantSwap(key, "", key, time.Hour, true)
		for i := range key {
			prefixes[key[:i]] = true
		}
	}
	slices.Sort(keys)
	for prefix := range prefixes {
		s.wantKeys(prefix, keys)
	}
}
