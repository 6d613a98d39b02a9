//go:build unix

package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

const pausedText = "grants are paused for another"

func (e *env) wantWithout(output string, texts ...string) {
	e.Helper()
	for _, text := range texts {
		if strings.Contains(output, text) {
			e.Errorf("%q contains %q", output, text)
		}
	}
}

// testPausedListings needs a store that is paused, in which "kept" is held by HOLDER and "lost" has no holder.
func testPausedListings(e *env) {
	e.Helper()
	e.start("show", "--exit-code", "kept").wantExit(exitHeld, "kept is held by HOLDER", pausedText)
	output := e.start("show", "--exit-code", "lost").wantExit(exitUnavailable, pausedText)
	e.wantWithout(output, "is free", "held by")
	e.start("show", "--json", "lost").wantExit(0, `"holders":[]`, `"paused":{"reason":`)
	e.wantWithout(e.start("ls").wantExit(0, "HOLDER", pausedText), "WAITER ", "WAITER\n")
	e.start("ls", "nothing/").wantExit(0, pausedText)
	e.start("ls", "--json").wantExit(0, `{"name":"kept"`, "\n"+`{"paused":{"reason":`)
	e.wantWithout(e.start("break", "lost", "--token", "1").wantExit(exitFailure, pausedText), "is free")
	e.start("run", "--wait", "200ms", "kept", "--", "true").wantExit(exitTimeout, "held by HOLDER", pausedText)
	e.start("watch").waitForOutput(pausedText)
}

func TestListingsReportPause(t *testing.T) {
	store := holdfasttest.New()
	e := serveStore(t, store, nil)
	e.start("acquire", "--label", "HOLDER", "--ttl", "5m", "kept").wantExit(0)
	store.Pause(time.Hour)
	testPausedListings(e)
	output := e.start("run", "--quiet", "--wait", "200ms", "lost", "--", "true").wantExit(exitUnavailable)
	if strings.Count(output, "\n") != 1 {
		t.Errorf("--quiet should leave only the failure:\n%s", output)
	}
}

// MySQL lists a waiter from before the pause as the holder once nobody is ahead of it.
func TestPausedWaiterIsNotToldThatItHoldsTheLock(t *testing.T) {
	store := holdfasttest.New()
	locks, err := holdfast.New(store, &holdfast.Options{Label: "WAITER"})
	must(t, err)
	defer locks.Close()
	lease, err := locks.Acquire(t.Context(), "job")
	must(t, err)
	defer lease.Release()
	store.Pause(time.Hour)

	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	c := &client{Client: locks}
	if m := c.nextProgress(ctx, "job", "WAITER", time.Millisecond); m != nil {
		t.Errorf("the waiter was told %q", m.Text)
	}
}

func TestDoctorWaitsForShortPause(t *testing.T) {
	tier.Slow(t)
	store := holdfasttest.New()
	e := serveStore(t, store, nil)
	store.Pause(50 * time.Second)
	asJSON := e.start("doctor", "--json")
	doctor := e.start("doctor")
	doctor.waitForOutput("waiting   " + pausedText)
	asJSON.wantExit(exitUnavailable, `"paused":"`+pausedText)
	store.Pause(0)
	doctor.wantExit(0, "the test simulates a failover", "fencing tokens increase")
}

func TestDoctorDoesNotWaitForLongPause(t *testing.T) {
	store := holdfasttest.New()
	e := serveStore(t, store, nil)
	store.Pause(time.Hour)
	e.wantWithout(e.start("doctor").wantExit(exitUnavailable, pausedText), "waiting")
}
