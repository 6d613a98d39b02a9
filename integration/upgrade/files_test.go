//go:build upgrade && linux

package upgrade_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// keepsNoQueue reports whether c is on a file store from before format 1, which knows only holders whose process is
// alive. Such a version must fail on a lock that the current one is using.
func (c *client) keepsNoQueue(t *testing.T) bool {
	t.Helper()
	return strings.HasPrefix(c.url, "file://") && !slices.Contains(c.features(t), detachedHolds)
}

func testFilesWithoutQueue(t *testing.T, old, current *client) {
	for _, mode := range []string{"--limit=1", "--limit=2", "--shared"} {
		t.Run("OldHolder"+mode, func(t *testing.T) {
			const lock = "Old lock/1"
			release := old.hold(t, lock, mode)
			current.wantHeld(t, lock)
			current.wantHeld(t, lock, mode)
			waiter := current.start(t, "run", lock, "--", "true")
			release()
			waiter.wait(t, 0)
		})
		t.Run("NewHolder"+mode, func(t *testing.T) {
			const lock = "New lock/1"
			release := current.hold(t, lock, mode)
			old.wantRefused(t, lock)
			old.wantRefused(t, lock, mode)
			release()
			old.run(t, 0, "run", lock, "--", "true")
		})
	}
	t.Run("Detached", func(t *testing.T) {
		lock := strings.Repeat("Long name/", 50) // whose file has a hash in its name
		handle := current.detach(t, lock)
		old.wantRefused(t, lock)
		current.takeOver(t, lock, handle)
		old.run(t, 0, "run", lock, "--", "true")
	})
	t.Run("MinimumHoldTime", func(t *testing.T) {
		current.run(t, 0, "cron", "--one-host", "--at-least=1h", "nightly", "--", "true")
		old.wantRefused(t, "nightly")
	})
	t.Run("KilledDaemon", func(t *testing.T) {
		d := current.version.startDaemon(t, "--store", current.url)
		(&client{current.version, d.url()}).detach(t, "served")
		d.Kill()
		old.wantRefused(t, "served")
		current.wantHeld(t, "served")
	})
	t.Run("Contention", func(t *testing.T) { testContentionWithRefusals(t, old, current) })
}

// wantRefused checks that the client fails on a lock without running its command, also at a second attempt, and even
// if it may run the command during an outage.
func (c *client) wantRefused(t *testing.T, lock string, flags ...string) {
	t.Helper()
	for _, wait := range []string{"--wait=0", "--fail-open"} {
		args := slices.Concat([]string{"run", wait}, flags, []string{lock, "--", "echo", "RAN"})
		if output, err := c.command(t, args...).CombinedOutput(); !isRefusal(output) || err == nil {
			t.Fatalf("%v: %q gave %v: %s", c, args, err, output)
		}
	}
}

func isRefusal(output []byte) bool {
	text := string(output)
	return strings.Contains(text, "too many levels of symbolic links") && !strings.Contains(text, "RAN")
}

// testContentionWithRefusals has two processes of each client take turns on one lock, which passes back and forth
// between the formats.
func testContentionWithRefusals(t *testing.T, old, current *client) {
	const rounds = 8
	dir := t.TempDir()
	contenders := []*client{old, current, old, current}
	var wg sync.WaitGroup
	for _, c := range contenders {
		wg.Go(func() {
			for done := 0; done < rounds; {
				output, err := c.command(t, "run", "busy", "--", "sh", "-c", criticalSection, dir).CombinedOutput()
				if err == nil {
					done++
				} else if c != old || !isRefusal(output) {
					t.Errorf("%v: %v: %s", c, err, output)
					return
				}
			}
		})
	}
	wg.Wait()

	log, err := os.ReadFile(filepath.Join(dir, "tokens"))
	storetest.Must(t, err)
	var tokens []uint64
	for text := range strings.FieldsSeq(string(log)) {
		var token uint64
		_, err := fmt.Sscan(text, &token)
		storetest.Must(t, err)
		tokens = append(tokens, token)
	}
	if len(tokens) != rounds*len(contenders) || !slices.IsSorted(tokens) {
		t.Errorf("tokens = %v, want %d in ascending order", tokens, rounds*len(contenders))
	}
}
