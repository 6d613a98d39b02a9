//go:build integration

package clients_test

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
)

func (s *scenario) startStockRedis(args ...string) *redistest.Server {
	redis, err := redistest.StartStock(args...)
	must(s.T, err)
	s.Cleanup(redis.Close)
	return redis
}

// use makes d a client of a store: directly, or through a new daemon if its language needs one.
func (s *scenario) use(d *driver, storeURL string) {
	if s.lang.isPHP() {
		storeURL = startDaemon(s.T, storeURL).url()
	}
	d.call(success, "open", patient, fields{"urls": storeURL})
}

func bareURLIsSafeOrRefused(s *scenario) {
	d := s.connect()
	s.use(d, s.startStockRedis("--appendonly", "yes", "--appendfsync", "always").URL())
	d.enter("once", s.key, withDefaultTTL, fields{"wait_ms": 20_000}) // less than a full pause
	d.call(success, "return", fields{"result": "receipt"})

	expectRefusedJob := func(store, remedy string) {
		s.expectRemedy(d.call("rejected", "run_job", s.lock, daily), remedy)
		if record := string(s.cli(nil, 1, "jobs", "--store", store, "--exit-code")); !strings.Contains(record, "failing") {
			s.Errorf("the job that needs %s is not failing:\n%s", remedy, record)
		}
	}
	evicting := s.startStockRedis("--maxmemory", "100mb", "--maxmemory-policy", "volatile-lru",
		"--appendonly", "yes", "--appendfsync", "always").URL()
	s.use(d, evicting)
	s.expectRemedy(d.call("rejected", "acquire", s.lock), "accept=lost-locks")
	expectRefusedJob(evicting, "accept=lost-locks")

	stock := s.startStockRedis().URL()
	s.use(d, stock)
	s.expectRemedy(d.call("rejected", "once", s.key), "accept=lost-results")
	expectRefusedJob(stock, "accept=lost-results")
	paused := d.call("unavailable", "acquire", s.lock, withDefaultTTL, fields{"wait_ms": 1000})
	s.equal("outage", paused.Outage, false)
	logs := strings.Join(d.call(success, "logs").Logs, "\n")
	for _, want := range []string{"paused for another", "new or was restarted", "--appendfsync always"} {
		if !strings.Contains(logs, want) {
			s.Errorf("a waiter was not told %q:\n%s", want, logs)
		}
	}
}

// Java has manual renewal for ShedLock, and PHP's driver renews nothing, like Laravel's and Symfony's locks.
func TestLongLockThatNothingRenewsNeedsDurableServer(t *testing.T) {
	t.Parallel()
	for lang, manual := range map[*language]fields{java: {"manual": true}, php: {}} {
		s := newScenario(t, lang)
		d := s.connect()
		long := fields{"name": s.id, "ttl_ms": 600_000}
		stock := s.startStockRedis()
		stock.EndPause()
		s.use(d, stock.URL())
		s.expectRemedy(d.call("rejected", "acquire", long, manual), "Nothing renews this lock")
		d.call(success, "acquire", s.lock, withDefaultTTL, manual)
		d.call(success, "release")

		s.use(d, s.startStockRedis("--appendonly", "yes", "--appendfsync", "always").URL())
		d.call(success, "acquire", long, manual, fields{"wait_ms": 20_000})
		d.call(success, "release")
	}
}

// The helper stands still, as in a serverless function between calls, and meanwhile its connections are dropped.
func firstCallsAfterFreezeSucceed(s *scenario) {
	relay := storetest.NewRelay(s.T, servers.redis.Addr())
	// With this timeout, only its missed pings can make the client give up on a connection in time.
	app := s.startOpenApp(relayedStoreURL(relay) + "&read_timeout=1h")
	run := func(key string) {
		app.enter("once", fields{"key": s.id + key}, noWait)
		app.call(success, "return", fields{"result": key})
	}
	run("before")
	resume := app.stopHelper()
	relay.Blackhole()
	testserver.Sleep(4 * time.Second)
	resume()
	app.call(success, "acquire", s.lock, noWait)
	app.call(success, "release")
	run("after")
}
