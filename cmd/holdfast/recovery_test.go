//go:build integration

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// newRelayedRedisEnv returns an env whose store is a Redis server behind a relay.
func newRelayedRedisEnv(t *testing.T) (*env, *testserver.Relay) {
	e, redis := newRedisEnv(t)
	relay := storetest.NewRelay(t, redis.Addr())
	e.store = "redis://" + relay.Addr()
	return e, relay
}

func TestSingleAttemptsRetryBrokenConnection(t *testing.T) {
	e, relay := newRelayedRedisEnv(t)
	handle := func(name string) string {
		firstLine, _, _ := strings.Cut(e.start("acquire", "--quiet", "--ttl", "1h", name).wantExit(0), "\n")
		return strings.TrimPrefix(firstLine, "HOLDFAST_HANDLE=")
	}
	for _, args := range [][]string{
		{"run", "--wait", "0", "L", "--", "true"},
		{"once", "--wait", "0", "K", "--", "true"},
		{"cron", "--at-least", "0", "L", "--", "true"},
		{"acquire", "--wait", "0", "A"},
		{"renew", handle("B")},
		{"release", handle("C")},
		{"show", "L"},
	} {
		before := relay.Connections()
		resume := relay.Refuse()
		p := e.start(args...)
		e.waitFor("a connection", func() bool { return relay.Connections() > before })
		resume()
		if out := p.wantExit(0); strings.Contains(out, "retrying") {
			t.Errorf("%q reported a brief failure: %s", args, out)
		}
	}
}

func TestCronOutlastsOutageAtStart(t *testing.T) {
	e, relay := newRelayedRedisEnv(t)
	resume := relay.Refuse()
	var hosts []*process
	for range 3 {
		hosts = append(hosts, e.start("cron", "--at-least", "5m", "job", "--", "sh", "-c", "echo ran >>log"))
	}
	// This host must give up, or it could repeat a job whose minimum has elapsed on another.
	e.start("cron", "--at-least", "12s", "brief", "--", "true").wantExit(69, "retrying")
	resume()
	for _, p := range hosts {
		p.wantExit(0, "retrying")
	}
	if e.log() != "ran\n" {
		t.Errorf("log %q, want one run", e.log())
	}
}

func TestOutageAtEndOfJobKeepsMinimum(t *testing.T) {
	e, relay := newRelayedRedisEnv(t)
	cron := []string{
		"cron", "--ttl", "18s", "--at-least", "5m", "job", "--",
		"sh", "-c", "echo ran | tee -a log; until [ -e finish ]; do sleep 0.05; done",
	}
	first := e.start(cron...)
	first.waitForOutput("ran")
	resume := relay.Refuse()
	must(t, os.WriteFile(filepath.Join(e.dir, "finish"), nil, 0o600))
	afterTTL := time.After(20 * time.Second)
	<-time.After(8 * time.Second)
	resume()
	first.wantExit(0, "stays taken until --at-least has elapsed")
	<-afterTTL
	e.start(cron...).wantExit(0, "; skipped")
	if e.log() != "ran\n" {
		t.Errorf("log %q, want one run", e.log())
	}
}

func TestRefusalIsRetriedWithoutFallback(t *testing.T) {
	var accepts atomic.Bool
	store := storetest.BeforeAcquire(memlock.New(), func(context.Context, *driver.Request) error {
		if !accepts.Load() {
			return fmt.Errorf("%w: over quota", driver.ErrRefused)
		}
		return nil
	})
	e := serveStore(t, store, nil)
	scheduled := e.start("cron", "--at-least", "5m", "A", "--", "echo", "ran")
	waiter := e.start("run", "--fail-open", "B", "--", "echo", "ran")
	e.start("cron", "--fail-open", "--at-least", "16s", "C", "--", "true").wantExit(69, "over quota")
	accepts.Store(true)
	for _, p := range []*process{scheduled, waiter} {
		if out := p.wantExit(0, "ran"); strings.Contains(out, "WITHOUT") {
			t.Errorf("%q ran without the lock: %s", p.Args[1:], out)
		}
	}
}
