//go:build integration

package zklock

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/zktest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

func TestEnsembleFaults(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	e, err := zktest.StartEnsemble("-Dreadonlymode.enabled=true")
	storetest.Must(t, err)
	t.Cleanup(e.Close)
	run := func(name string, test func(t *testing.T, leader *zktest.Server, followers []*zktest.Server)) {
		t.Run(name, func(t *testing.T) {
			storetest.Must(t, e.Start())
			leader, followers, err := e.Leader()
			storetest.Must(t, err)
			test(t, leader, followers)
		})
	}
	run("PausedLeader", func(t *testing.T, leader *zktest.Server, _ []*zktest.Server) {
		testFailover(t, e, func() { t.Cleanup(leader.Pause()) })
	})
	run("KilledLeader", func(t *testing.T, leader *zktest.Server, _ []*zktest.Server) {
		testFailover(t, e, leader.Kill)
	})
	run("IsolatedLeader", testIsolatedServer)
	run("IsolatedFollower", func(t *testing.T, leader *zktest.Server, followers []*zktest.Server) {
		testIsolatedServer(t, followers[0], []*zktest.Server{leader, followers[1]})
	})
}

// A holder keeps its lock through a minority fault, and a waiter obtains it afterward. The minimum hold times of jobs
// that have ended survive too, and the new leader ends them on time.
func testFailover(t *testing.T, e zktest.Ensemble, fault func()) {
	a, b := openStore(t, e.URL()), openStore(t, e.URL())
	h, waiter := storetest.Acquire(t, a, storetest.WaitRequest(t, "job")), storetest.WaitRequest(t, "job")
	_, _ = b.Acquire(storetest.ShortContext(t), waiter)
	leaveMinimum(t, a, "long", time.Hour)
	shortEnd := leaveMinimum(t, a, "short", 2*time.Second)
	start := time.Now()
	fault()
	storetest.Must(t, storetest.RetryRenew(t, a, h))
	storetest.Must(t, a.Release(t.Context(), h, 0))
	if next := storetest.Acquire(t, b, waiter); next.Token <= h.Token {
		t.Errorf("token %d follows %d", next.Token, h.Token)
	}
	t.Logf("grants resumed after %v", time.Since(start))

	wantHeldByScript(t, b, "long", 1)
	storetest.Acquire(t, b, storetest.WaitRequest(t, "short"))
	if early := shortEnd.Sub(driver.Now()); early > 50*time.Millisecond {
		t.Errorf("the lock was granted %v before the end of the minimum", early)
	}
}

// A server without a quorum neither grants nor confirms, before or after it switches to read-only mode.
func testIsolatedServer(t *testing.T, isolated *zktest.Server, peers []*zktest.Server) {
	s := openStore(t, isolated.URL())
	h := storetest.Acquire(t, s, storetest.WaitRequest(t, "held"))
	wantUnavailable := func() {
		var wg sync.WaitGroup
		ctx, cancel := netcall.WithRequestTimeout(t.Context()) // a renewal has no timeout of its own
		defer cancel()
		wg.Go(func() { storetest.WantError(t, "Renew", s.Renew(ctx, []*driver.Hold{h})[0], driver.ErrUnavailable) })
		for _, r := range []*driver.Request{&h.Request, storetest.WaitRequest(t, "free")} {
			wg.Go(func() {
				_, err := s.Acquire(t.Context(), r)
				storetest.WantError(t, "Acquire "+r.Name, err, driver.ErrUnavailable)
			})
		}
		wg.Wait()
	}
	defer pause(peers...)()
	wantUnavailable()
	storetest.WaitFor(t, "the server is read-only", func() bool {
		return isolated.Mode() == "read-only"
	})
	wantUnavailable()
	_, err := OpenStore(t.Context(), isolated.URL(), 0)
	storetest.WantError(t, "OpenStore", err, driver.ErrUnavailable)
}

// TestRestore follows the restore procedure in docs/stores/zookeeper.md.
func TestRestore(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	e, err := zktest.StartEnsemble()
	storetest.Must(t, err)
	t.Cleanup(e.Close)
	leader, _, err := e.Leader()
	storetest.Must(t, err)
	client, backup := openStore(t, e.URL()), t.TempDir()
	released := storetest.Acquire(t, client, storetest.WaitRequest(t, "released"))
	storetest.Must(t, os.CopyFS(backup, os.DirFS(filepath.Join(leader.Dir, "version-2"))))
	storetest.Must(t, client.Release(t.Context(), released, 0))

	// Without the procedure, the restored ensemble would reuse the epoch that this election starts.
	leader.Kill()
	for i := range 10 {
		storetest.Acquire(t, client, storetest.WaitRequest(t, strconv.Itoa(i)))
	}
	before := storetest.Acquire(t, client, storetest.WaitRequest(t, "job"))

	restore := func(epoch uint64) {
		kill(e...)
		for _, s := range e {
			dir := filepath.Join(s.Dir, "version-2")
			storetest.Must(t, os.RemoveAll(dir))
			storetest.Must(t, os.CopyFS(dir, os.DirFS(backup)))
			storetest.Must(t, os.WriteFile(filepath.Join(dir, "acceptedEpoch"), fmt.Appendln(nil, epoch), 0o600))
		}
		storetest.Must(t, e.Start())
	}
	restore(before.Token>>32 + 1000)
	other := openStore(t, e.URL())
	if after := storetest.Acquire(t, other, storetest.WaitRequest(t, "job")); after.Token <= before.Token {
		t.Errorf("token %#x after the restore follows %#x", after.Token, before.Token)
	}
	err = storetest.RetryRenew(t, client, before)
	storetest.WantError(t, "Renew after the restore", err, driver.ErrLost)
	storetest.Acquire(t, other, storetest.WaitRequest(t, "released")) // the backup revived its node

	restore(driver.MaxToken >> 32)
	err = storetest.Retry(t, func() error {
		_, err := OpenStore(t.Context(), e.URL(), 0)
		return err
	})
	if err == nil || !strings.Contains(err.Error(), "too large for fencing tokens") {
		t.Errorf("OpenStore with an oversized epoch: %v", err)
	}
}
