package filelock

import (
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

func TestElapsedTime(t *testing.T) {
	written := moment{boot: 1, uptime: time.Hour, wall: 100 * time.Hour}
	for name, test := range map[string]struct {
		at   moment
		want time.Duration
	}{
		"the clock is set forward": {moment{1, 2 * time.Hour, 500 * time.Hour}, time.Hour},
		"the clock is set back":    {moment{1, 2 * time.Hour, 0}, time.Hour},
		"a reboot":                 {moment{2, time.Minute, 103 * time.Hour}, 3 * time.Hour},
		"long after a reboot":      {moment{2, 2 * time.Hour, 109 * time.Hour}, 9 * time.Hour},
		"no boot ID":               {moment{0, 2 * time.Hour, 104 * time.Hour}, 4 * time.Hour},
	} {
		if got := test.at.sub(written); got != test.want {
			t.Errorf("%s: %v have elapsed, want %v", name, got, test.want)
		}
	}
	if got := (moment{0, time.Hour, time.Minute}).sub(moment{}); got != time.Minute {
		t.Errorf("between two moments without a boot ID, %v have elapsed, want the wall clock's minute", got)
	}
}

func TestUptimeKeepsPace(t *testing.T) {
	if bootID() == 0 {
		t.Error("this boot has no ID")
	}
	const pause, granularity = 200 * time.Millisecond, 20 * time.Millisecond
	start := time.Now()
	before := uptime()
	retry.Sleep(t.Context(), pause)
	if got, limit := uptime()-before, time.Since(start); got < pause-granularity || got > limit+granularity {
		t.Errorf("the uptime has grown by %v, want between %v and %v", got, pause, limit)
	}
}

// reboot makes the entries look as if they were written before a reboot, and the given time ago by the wall clock.
func reboot(t *testing.T, s *store, ago time.Duration) {
	t.Helper()
	storetest.Must(t, s.Close())
	rewrite(t, s, func(e *entry) {
		e.written.boot++
		e.written.uptime = 1000 * time.Hour
		e.written.wall -= ago
		e.token -= uint64(ago / 100)
	})
}

func TestReboot(t *testing.T) {
	holders := map[string]func(*testing.T, *store){
		"detached": func(t *testing.T, s *store) { mustAcquire(t, s, detached(time.Hour)) },
		"delayed release": func(t *testing.T, s *store) {
			storetest.Must(t, s.Release(t.Context(), mustAcquire(t, s, request(driver.ExclusiveLimit)), time.Hour))
		},
		"running with a minimum": func(t *testing.T, s *store) {
			h := mustAcquire(t, s, request(driver.ExclusiveLimit))
			h.MinimumEnd = driver.Now().Add(time.Hour)
			storetest.Must(t, s.Renew(t.Context(), []*driver.Hold{h})[0])
		},
	}
	for name, hold := range holders {
		t.Run(name+"/short", func(t *testing.T) {
			s := openStore(t, t.TempDir())
			hold(t, s)
			reboot(t, s, 40*time.Minute)
			wantHeld(t, s)
			wantExpiry(t, s, 20*time.Minute)
		})
		t.Run(name+"/long", func(t *testing.T) {
			s := openStore(t, t.TempDir())
			hold(t, s)
			reboot(t, s, 61*time.Minute)
			mustAcquire(t, s, request(driver.ExclusiveLimit))
		})
		t.Run(name+"/clock behind", func(t *testing.T) {
			s := openStore(t, t.TempDir())
			hold(t, s)
			reboot(t, s, -1000*time.Hour)
			wantHeld(t, s)
			wantExpiry(t, s, time.Hour)
			last := mustInspect(t, s).Holders[0].Token

			rewrite(t, s, func(e *entry) { // an hour passes
				e.written.uptime -= time.Hour
				e.written.wall -= time.Hour
			})
			if h := mustAcquire(t, s, request(driver.ExclusiveLimit)); h.Token <= last {
				t.Errorf("token %d after %d", h.Token, last)
			}
		})
	}
}

func wantExpiry(t *testing.T, s *store, want time.Duration) {
	t.Helper()
	if got := mustInspect(t, s).Holders[0].ExpiresIn; got > want || got < want-time.Minute {
		t.Errorf("the hold expires in %v, want %v", got, want)
	}
}

// Only a hold that must outlive a reboot is worth the time that syncing takes.
func TestWhatIsSynced(t *testing.T) {
	var synced atomic.Bool
	defer func(original func(*os.File) error) { syncFile = original }(syncFile)
	syncFile = func(*os.File) error {
		synced.Store(true)
		return nil
	}

	for name, test := range map[string]struct {
		use  func(*holdfast.Client) error
		want bool
	}{
		"plain lock": {func(c *holdfast.Client) error {
			lease := acquire(t, c)
			return errors.Join(lease.Renew(t.Context()), lease.Release())
		}, false},
		"minimum within the TTL": {func(c *holdfast.Client) error {
			lease := acquire(t, c, holdfast.HoldAtLeast(20*time.Second))
			t.Cleanup(func() { _ = lease.Release() })
			return nil
		}, true},
		"delayed release": {func(c *holdfast.Client) error { return acquire(t, c).ReleaseAfter(time.Hour) }, true},
		"detached hold": {func(c *holdfast.Client) error {
			_, err := acquire(t, c).Detach(t.Context())
			return err
		}, true},
	} {
		for _, isBound := range []bool{true, false} {
			s := openStore(t, t.TempDir())
			s.info.ConnectionBound = isBound
			s.checkOwner()
			c := storetest.NewClient(t, s, nil)
			synced.Store(false)
			storetest.Must(t, test.use(c))
			if got := synced.Load(); got != test.want {
				t.Errorf("%s, ConnectionBound = %t: synced = %t, want %t", name, isBound, got, test.want)
			}
		}
	}
	s := openStore(t, t.TempDir())
	synced.Store(false)
	mustAcquire(t, s, detached(time.Hour))
	if !synced.Load() {
		t.Error("a daemon's hold was not synced")
	}
}
