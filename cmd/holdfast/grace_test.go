//go:build unix

package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func TestLongTTLWarning(t *testing.T) {
	store := storetest.WithInfo(memlock.New(), func(i *driver.Info) { i.Grace = driver.DefaultGrace })
	e := serveStore(t, storetest.WithMemoryResults(store), nil)
	const warning = "the TTL of 5m0s exceeds the grace period of 30s"
	eventLog := filepath.Join(t.TempDir(), "events")
	for script, want := range map[string]string{
		"holdfast run --ttl 5m a b -- true":                                      "holdfast: " + warning,
		"holdfast run --ttl 5m --json a -- true":                                 `"event":"warning"`,
		"holdfast run --ttl 5m --event-log " + eventLog + " a -- true":           "holdfast: " + warning,
		"holdfast once --ttl 5m key -- true":                                     "holdfast: " + warning,
		"holdfast acquire --ttl 5m c":                                            "holdfast: " + warning,
		`eval "$(holdfast acquire d)"; holdfast renew --ttl 5m $HOLDFAST_HANDLE`: "holdfast: " + warning,
		"holdfast doctor --ttl 5m":                                               "warning   " + warning,
		"holdfast run --ttl 5m --quiet a -- true":                                "",
		"holdfast cron --at-least 5m job -- true":                                "",
	} {
		output := e.launch("sh", "-ec", script).wantExit(0, want)
		if n := strings.Count(output, "grace="); n != min(len(want), 1) {
			t.Errorf("%s printed %d warnings:\n%s", script, n, output)
		}
	}
}
