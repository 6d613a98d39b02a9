//go:build upgrade && linux

// Package upgrade_test checks that the programs of an earlier commit and the current ones can share a store, as they do
// during a rolling upgrade. Run it with "make test-upgrade FROM=COMMIT".
package upgrade_test

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-go/holdfast/integration/internal/stores"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

var from = flag.String("from", "", "the `commit` to upgrade from")

func TestUpgrade(t *testing.T) {
	if *from == "" {
		t.Fatal("name the earlier commit or tag: make test-upgrade FROM=COMMIT")
	}
	old, current := buildCommit(t, *from), buildCheckout(t)

	for name, start := range databases {
		t.Run("Routines/"+name, func(t *testing.T) { testRoutines(t, start, old, current) })
	}

	// Whoever uses a store first creates its schema, so each version gets a new store to do that in.
	for _, versions := range [][2]*version{{old, current}, {current, old}} {
		first, second := versions[0], versions[1]
		t.Run(first.name+"First", func(t *testing.T) {
			for _, s := range stores.All {
				t.Run(s.Name, func(t *testing.T) { testStore(t, s, first, second, old) })
			}
			t.Run("EmbeddedCluster", func(t *testing.T) { testMixedCluster(t, first, second, old) })
			t.Run("EmbeddedData", func(t *testing.T) { testDataDirectory(t, first, second) })
		})
	}
}

// testStore has the two versions use a store directly and, if the daemon accepts it, through their daemons.
func testStore(t *testing.T, s stores.Store, first, second, old *version) {
	url := s.Start(t)
	a, b := &client{first, url}, &client{second, url}
	a.run(t, 0, "run", "setup", "--", "true")
	features := a.features(t)
	if !s.LacksResults {
		features = append(features, idempotency)
	}
	testPair(t, "Direct", features, a, b)
	clients := []*client{a, b}
	if !s.ConnectionBound {
		// Daemons are upgraded before their clients, so both versions must serve an old client.
		viaFirst := &client{old, first.startDaemon(t, "--store", url).url()}
		viaSecond := &client{old, second.startDaemon(t, "--store", url).url()}
		testPair(t, "Daemons", features, viaFirst, viaSecond)
		clients = append(clients, viaFirst, viaSecond)
	}
	t.Run("Contention", func(t *testing.T) { testContention(t, features, clients) })
}

// testMixedCluster runs an embedded cluster in which one member has been replaced.
func testMixedCluster(t *testing.T, first, second, old *version) {
	members := startCluster(t, first, first, second)
	a, b := &client{old, members[0].url()}, &client{old, members[2].url()}
	features := append(a.features(t), idempotency)
	testPair(t, "Members", features, a, b)
	t.Run("Contention", func(t *testing.T) { testContention(t, features, []*client{a, b}) })
}

// testDataDirectory replaces a single daemon that has an embedded store.
func testDataDirectory(t *testing.T, first, second *version) {
	dir := filepath.Join(t.TempDir(), "data")
	d := first.startDaemon(t, "--data", dir)
	before := &client{first, d.url()}
	handle := before.detach(t, "kept")
	before.run(t, 0, "once", "kept", "--", "echo", "stored")
	d.Close()

	after := &client{second, second.startDaemon(t, "--data", dir).url()}
	after.takeOver(t, "kept", handle)
	after.wantReplay(t, "kept", "stored")
}

// The names that holdfast doctor gives to the features that these tests use.
const (
	sharedLocks   = "shared locks"
	semaphores    = "semaphores"
	fairQueuing   = "fair queuing"
	fencingTokens = "fencing tokens"
	detachedHolds = "detached holds"
	listing       = "listing"
)

// idempotency is a feature that holdfast doctor does not list with the others.
const idempotency = "idempotency"

// testPair runs, in both directions, each case for which the store has the feature.
func testPair(t *testing.T, name string, features []string, a, b *client) {
	for _, c := range []struct {
		name, needs string
		test        func(t *testing.T, lock string, a, b *client)
	}{
		{"Exclusion", "", func(t *testing.T, lock string, a, b *client) { testExclusion(t, features, lock, a, b) }},
		{"Shared", sharedLocks, testShared},
		{"Semaphore", semaphores, testSemaphore},
		{"Detached", detachedHolds, testDetached},
		{"Once", idempotency, testOnce},
		{"OnceRepeated", idempotency, testOnceRepeated},
	} {
		if c.needs != "" && !slices.Contains(features, c.needs) {
			continue
		}
		t.Run(name+"/"+c.name, func(t *testing.T) {
			// The capital letters, the space and the slash make the stores escape the name.
			lock := name + " " + c.name + "/"
			c.test(t, lock+"forth", a, b)
			c.test(t, lock+"back", b, a)
		})
	}
}

func testExclusion(t *testing.T, features []string, lock string, a, b *client) {
	release := a.hold(t, lock)
	b.wantHeld(t, lock)
	waiter := b.start(t, "run", lock, "--", "true")
	if slices.Contains(features, fairQueuing) && slices.Contains(features, listing) {
		storetest.WaitFor(t, "the holder's version to list the other's waiter", func() bool {
			return a.listsHolderAndWaiter(t, lock)
		})
	}
	release()
	waiter.wait(t, 0)
}

func testShared(t *testing.T, lock string, a, b *client) {
	release := a.hold(t, lock, "--shared")
	b.run(t, 0, "run", "--wait=0", "--shared", lock, "--", "true")
	b.wantHeld(t, lock)
	release()
}

func testSemaphore(t *testing.T, lock string, a, b *client) {
	releaseA := a.hold(t, lock, "--limit=2")
	releaseB := b.hold(t, lock, "--limit=2")
	b.wantHeld(t, lock, "--limit=2")
	releaseA()
	releaseB()
}

func testDetached(t *testing.T, lock string, a, b *client) {
	b.takeOver(t, lock, a.detach(t, lock))
	a.run(t, 0, "run", "--wait=0", lock, "--", "true")
}

func testOnce(t *testing.T, key string, a, b *client) {
	a.run(t, 0, "once", key, "--", "echo", "stored")
	b.wantReplay(t, key, "stored")
}

// testOnceRepeated has each client interrupt a run, and the second replay the first one's repeat.
func testOnceRepeated(t *testing.T, key string, a, b *client) {
	const diedOfSignal = -1
	for _, c := range []*client{a, a, b} {
		c.run(t, diedOfSignal, "once", key, "--", "sh", "-c", "kill -TERM $$")
	}
	testOnce(t, key, a, b)
}

// criticalSection fails if another copy is running in the directory $0, and appends its fencing token to a file there.
// It accepts any name for the token's variable, because the command line is not what is being tested.
const criticalSection = `cd "$0" && mkdir inside && env | sed -n 's/^HOLDFAST_.*TOKEN=//p' >>tokens &&
sleep 0.05 && rmdir inside`

// testContention has two processes of each client take turns on one lock.
func testContention(t *testing.T, features []string, clients []*client) {
	const rounds = 3
	dir := t.TempDir()
	contenders := slices.Repeat(clients, 2)
	errs := make([]error, len(contenders))
	var wg sync.WaitGroup
	for i, c := range contenders {
		wg.Go(func() {
			for range rounds {
				output, err := c.command(t, "run", "busy", "--", "sh", "-c", criticalSection, dir).CombinedOutput()
				if err != nil {
					errs[i] = fmt.Errorf("%v: %w: %s", c, err, output)
					return
				}
			}
		})
	}
	wg.Wait()
	storetest.Must(t, errors.Join(errs...))

	log, err := os.ReadFile(filepath.Join(dir, "tokens"))
	storetest.Must(t, err)
	tokens := strings.Fields(string(log))
	if want := rounds * len(contenders); len(tokens) != want {
		t.Fatalf("found %d tokens, want %d", len(tokens), want)
	}
	if !slices.Contains(features, fencingTokens) {
		return
	}
	var previous uint64
	for _, text := range tokens {
		token, err := strconv.ParseUint(text, 10, 64)
		if err != nil || token <= previous {
			t.Fatalf("the tokens do not increase: %v", tokens)
		}
		previous = token
	}
}
