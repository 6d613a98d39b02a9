package server

import (
	"context"
	"os"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

func TestIdleDaemonNoticesOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logRecorder
		store := newStore()
		newDaemon(t, store, &Options{Logger: log.logger()})
		store.SetDown(true)
		time.Sleep(8 * time.Second)
		equal(t, "outages", log.count("lock store unavailable"), 1)
		store.SetDown(false)
		time.Sleep(8 * time.Second)
		equal(t, "recoveries", log.count("lock store available again"), 1)
	})
}

// A load balancer takes a late response for a failure, whatever its status, and then cuts off the daemon's clients.
func TestHealthCheckRespondsBeforeHAProxyGivesUp(t *testing.T) {
	config, err := os.ReadFile("../deploy/haproxy.cfg")
	if err != nil {
		t.Fatal(err)
	}
	patience, err := time.ParseDuration(string(regexp.MustCompile(`timeout check (\S+)`).FindSubmatch(config)[1]))
	if err != nil {
		t.Fatal(err)
	}
	const margin = 500 * time.Millisecond // for a daemon that is short of CPU time

	for storeErr, status := range map[error]int{driver.ErrOverloaded: 200, driver.ErrUnavailable: 503} {
		synctest.Test(t, func(t *testing.T) {
			d := newDaemon(t, newHookedStore(func(ctx context.Context) error {
				<-ctx.Done()
				return storeErr
			}), nil)
			start := time.Now()
			d.get(status, "/healthz")
			if took := time.Since(start); took > patience-margin {
				t.Errorf("%v: the health check took %v, and HAProxy waits for %v", storeErr, took, patience)
			}
		})
	}
}

func TestDaemonSparesCostlyStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := storetest.WithInfo(newStore(), func(i *driver.Info) { i.CostlyRequests = true })
		d := newDaemon(t, storetest.WithMemoryResults(store), nil)
		time.Sleep(time.Hour + time.Second)
		equal(t, "probes in an idle hour", store.Acquires.Swap(0), 72)
		if n := store.Listings.Load(); n > 300 {
			t.Errorf("%d listings and inspections in an idle hour, want at most 300", n)
		}

		for range 100 {
			time.Sleep(time.Second)
			d.get(200, "/healthz")
		}
		equal(t, "probes for 100 readiness checks", store.Acquires.Load(), 10)
	})
}

func TestIdleDaemonNoticesPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, store, nil)
		store.Pause(10 * time.Second)
		time.Sleep(8 * time.Second)
		equal(t, "paused", d.Stats(t.Context()).Paused, true)
		time.Sleep(8 * time.Second)
		equal(t, "paused", d.Stats(t.Context()).Paused, false)
	})
}

func TestLoadsByTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newDaemon(t, store, tenants())
		d.as("bank").post(200, "/v1/acquire", `{"name":"bank/leader/a","ttl_ms":600000}`)
		d.as("shop").post(200, "/v1/acquire", `{"name":"shop/a","ttl_ms":600000}`)
		_, err := store.Acquire(t.Context(), &driver.Request{
			Name: "b", Owner: driver.NewOwner(), Label: "x (access token invented)", Limit: 1, TTL: time.Hour,
		})
		must(t, err)
		time.Sleep(time.Minute)
		_, disconnect := d.as("admin").start("/v1/acquire", `{"name":"shop/a","wait_ms":600000}`)
		defer disconnect()
		time.Sleep(time.Minute + time.Second)

		loads := d.Stats(t.Context()).Loads
		equal(t, "shop's oldest hold", loads["shop"].OldestHold.Round(time.Minute), 2*time.Minute)
		equal(t, "admin's oldest wait", loads["admin"].OldestWait.Round(time.Minute), time.Minute)
		equal(t, "load of an election", loads["bank"], Load{Holders: 1})
		equal(t, "holders without a known token", loads[""].Holders, 1)
		store.SetDown(true)
		time.Sleep(8 * time.Second)
		equal(t, "loads during an outage", len(d.Stats(t.Context()).Loads), 0)
	})
}

func TestDeadShardDoesNotFloodTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logRecorder
		store := storetest.BeforeAcquire(newStore(), func(_ context.Context, r *driver.Request) error {
			if r.Name == "dead" {
				return driver.ErrUnavailable
			}
			return nil
		})
		d := newDaemon(t, store, &Options{Logger: log.logger()})
		for i := range 100 {
			d.post(503, "/v1/acquire", `{"name":"dead","owner":%q}`, driver.NewOwner())
			d.post(200, "/v1/acquire", `{"name":"healthy/%d"}`, i)
		}
		equal(t, "outages", log.count("lock store unavailable"), 1)
		equal(t, "recoveries", log.count("lock store available again"), 1)
	})
}
