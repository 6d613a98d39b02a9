//go:build unix

package main

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func failingRenewals() *storetest.Fake {
	return &storetest.Fake{Store: memlock.New(), RenewFunc: func(_ context.Context, holds []*driver.Hold) []error {
		return slices.Repeat([]error{errors.Join(driver.ErrUnavailable, errors.New("disk full"))}, len(holds))
	}}
}

func TestLossShowsStoreError(t *testing.T) {
	e := serveStore(t, failingRenewals(), nil)
	e.start("run", "--quiet", "--ttl", "6s", "L", "--", "sleep", "1000").wantExit(77, "lost lock L", "disk full")
}

func TestStartDuringOutage(t *testing.T) {
	e := newDaemonEnv(t)
	relay := storetest.NewRelay(t, "127.0.0.1:1")
	daemonAddr := strings.TrimPrefix(e.store, "holdfast://")
	e.store = "holdfast://" + relay.Addr()

	waiters := []*process{e.start("run", "L", "--", "true"), e.start("acquire", "--wait", "1h", "M")}
	e.start("run", "--wait", "1s", "L", "--", "true").wantExit(69, relay.Addr())
	for _, p := range waiters {
		p.waitForOutput("retrying")
	}
	relay.SetTarget(daemonAddr)
	for _, p := range waiters {
		p.wantExit(0)
	}
}

func TestPauseIsExplained(t *testing.T) {
	tier.Slow(t)
	store := holdfasttest.New()
	e := serveStore(t, store, nil)
	store.Pause(time.Hour)
	const explanation = "grants are paused for another"
	waiter := e.start("run", "L", "--", "true")
	failing := []*process{
		e.start("run", "--wait", "0", "M", "--", "true"),
		e.start("run", "--wait", "0", "--fail-open", "M", "--", "true"),
		e.start("doctor"),
	}
	for _, p := range failing {
		p.wantExit(69, explanation, "simulates a failover")
	}
	waiter.waitForOutput(explanation)
	store.Pause(0)
	waiter.wantExit(0)
}

func TestCronWaitsForPause(t *testing.T) {
	tier.Slow(t)
	store := holdfasttest.New()
	e := serveStore(t, store, nil)
	store.Pause(time.Hour)
	var hosts []*process
	for range 3 {
		hosts = append(hosts, e.start("cron", "--at-least", "16s", "job", "--", "sh", "-c", "echo ran >>log"))
	}
	for _, p := range hosts {
		p.waitForOutput("grants are paused")
	}
	store.Pause(9 * time.Second) // longer than the hosts would retry an outage
	for _, p := range hosts {
		p.wantExit(0)
	}
	if e.log() != "ran\n" {
		t.Errorf("log %q, want one run", e.log())
	}
}

func TestBlockedStderr(t *testing.T) {
	e := newFileEnv(t)
	path := filepath.Join(e.dir, "full")
	must(t, syscall.Mkfifo(path, 0o600))
	fd, err := syscall.Open(path, syscall.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	must(t, err)
	defer syscall.Close(fd)
	for err == nil {
		_, err = syscall.Write(fd, make([]byte, 4096))
	}
	// The unreachable fallback store causes a message before the command starts.
	e.launch("sh", "-c", "exec holdfast run --fallback redis://127.0.0.1:1 L -- echo ran 2>full").wantExit(0, "ran")
}

// The release may hang for as long as the store does, so the explanation must not wait for it.
func TestLossIsReportedBeforeRelease(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"run", "cron", "once"} {
		t.Run(command, func(t *testing.T) {
			var p atomic.Pointer[process]
			store := failingRenewals()
			store.ReleaseFunc = func(ctx context.Context, h *driver.Hold, delay time.Duration) error {
				if strings.HasSuffix(h.Name, "L") { // L or once/L
					if text := p.Load().text(); !strings.Contains(text, "lost lock") {
						t.Errorf("the output at the release is %q, want the loss", text)
					}
				}
				return store.Store.Release(ctx, h, delay)
			}
			e := serveStore(t, storetest.WithMemoryResults(store), nil)
			args := []string{command, "--ttl", "6s", "L", "--", "sleep", "1000"}
			if command == "cron" {
				args = slices.Insert(args, 1, "--at-least", "1s") // within the TTL, so that it takes no renewal
			}
			p.Store(e.start(args...))
			if output := p.Load().wantExit(exitLost); strings.Count(output, "lost lock") != 1 {
				t.Errorf("the output is %q, want one report of the loss", output)
			}
		})
	}
}
