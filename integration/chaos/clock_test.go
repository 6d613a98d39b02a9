//go:build integration

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/topology"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/worker"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// clockEffects are the consequences of stepping a server's wall clock by an hour.
type clockEffects struct {
	ForwardFreesLock     bool // a second client acquires a lock whose lease is still valid
	BackwardFreesLock    bool
	BackwardDelaysExpiry bool // an abandoned lock outlives its TTL
	BackwardLowersToken  bool
}

// TestClockSteps verifies the table of clock steps in docs/reference/guarantees.md. It changes only the wall clock that
// the server process sees, using libfaketime.
func TestClockSteps(t *testing.T) {
	t.Parallel()
	wallClockExpiry := clockEffects{ForwardFreesLock: true, BackwardDelaysExpiry: true}
	for _, test := range []struct {
		topology string
		lease    clockEffects
		session  *clockEffects
	}{
		{"mysql-lease", wallClockExpiry, &clockEffects{BackwardLowersToken: true}},
		{"mariadb-lease", wallClockExpiry, &clockEffects{BackwardLowersToken: true}},
		{"postgres-lease", wallClockExpiry, nil},
		{"redis", wallClockExpiry, nil},
		{"memcached", clockEffects{}, nil},
	} {
		t.Run(test.topology, func(t *testing.T) {
			t.Parallel()
			if !sandbox.Inside() {
				defer cpu.admit(cpuDemand(test.topology))()
				output, err := sandbox.Command(t.Context(), "-test.timeout=5m", "-test.run=^"+t.Name()+"$").CombinedOutput()
				if err != nil {
					t.Fatalf("%v\n%s", err, output)
				}
				return
			}
			url := startWithFakeClock(t, test.topology)
			if got := stepClock(t, url); got != test.lease {
				t.Errorf("got %+v, want %+v", got, test.lease)
			}
			if test.session == nil {
				return
			}
			if got := stepClock(t, strings.Replace(url, "mode=lease", "mode=session", 1)); got != *test.session {
				t.Errorf("session mode: got %+v, want %+v", got, *test.session)
			}
		})
	}
}

const offsetFile = sandbox.Dir + "/clock-offset"

func setClockOffset(t *testing.T, offset time.Duration) {
	t.Helper()
	must(t, os.WriteFile(offsetFile+".new", fmt.Appendf(nil, "%+.0f\n", offset.Seconds()), 0o644))
	must(t, os.Rename(offsetFile+".new", offsetFile))
}

// startWithFakeClock starts a topology whose servers obey setClockOffset, and returns its URL.
func startWithFakeClock(t *testing.T, name string) string {
	libraries, _ := filepath.Glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
	if len(libraries) == 0 {
		t.Fatal(testserver.All.Missing("libfaketime"))
	}
	network, err := sandbox.Init()
	must(t, err)
	network.Env = []string{
		"LD_PRELOAD=" + libraries[0] + ":libc.so.6", // libc's malloc replaces jemalloc, which deadlocks with libfaketime
		"FAKETIME_TIMESTAMP_FILE=" + offsetFile,
		"FAKETIME_NO_CACHE=1", "FAKETIME_DONT_FAKE_MONOTONIC=1", "FAKETIME_FORCE_MONOTONIC_FIX=0", "NO_FAKE_STAT=1",
	}
	setClockOffset(t, 0)
	deployment, err := topology.Find(name)
	must(t, err)
	config := topology.Config{Network: network}
	if cacheTopologies.MatchString(name) {
		config.Params = "grace=1s"
	}
	cluster, err := deployment.New(config)
	must(t, err)
	must(t, cluster.Repair())
	return cluster.URL()
}

// stepClock steps the server's clock forward and back again, and reports what two clients observe.
func stepClock(t *testing.T, url string) (effects clockEffects) {
	open := func() *holdfast.Client {
		// With this TTL no lease is renewed before it has been checked. The sandbox disposes of the client.
		client, err := worker.Open(t.Context(), url, &holdfast.Options{TTL: 15 * time.Minute})
		must(t, err)
		return client
	}
	holder, rival := open(), open()
	acquire := func(name string) *holdfast.Lease {
		lease, err := holder.Acquire(t.Context(), name)
		must(t, err)
		return lease
	}
	freeWithin := func(name string, wait time.Duration) bool {
		_, err := rival.Acquire(t.Context(), name, holdfast.Wait(wait))
		if !errors.Is(err, holdfast.ErrHeld) {
			must(t, err)
		}
		return err == nil
	}
	const tick = 1500 * time.Millisecond // memcached reads its clock once a second

	held := acquire("forward")
	setClockOffset(t, time.Hour)
	effects.ForwardFreesLock = freeWithin("forward", tick) && held.Valid()

	const expiry = 3 * time.Second
	held = acquire("backward")
	before := acquire("token")
	must(t, before.Release())
	if holder.Info().Detach {
		must(t, acquire("abandoned").ReleaseAfter(expiry))
	}
	setClockOffset(t, 0)
	effects.BackwardFreesLock = freeWithin("backward", tick) && held.Valid()
	effects.BackwardDelaysExpiry = !freeWithin("abandoned", 2*expiry)
	after, err := rival.Acquire(t.Context(), "token")
	must(t, err)
	effects.BackwardLowersToken = holder.Info().Fencing && after.Token() <= before.Token()
	return effects
}

var must = storetest.Must
