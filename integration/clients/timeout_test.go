//go:build integration

package clients_test

// These scenarios define the option "timeout" of a client with a helper process. It limits the time from the end of a
// call's wait to its answer. Only a store that does not answer is an outage.

import (
	"context"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// Without a timeout, a try-lock gives the store 3 seconds, and as many again if the store has yet to be opened.
func silentStoreIsOutage(s *scenario) {
	relay := storetest.NewRelay(s.T, servers.redis.Addr())
	url := relayedStoreURL(relay)
	app := s.startOpenApp(startDaemon(s.T, url).url())
	tryLock := func(what string) {
		start := time.Now()
		r := app.call("unavailable", "acquire", s.lock, noWait)
		s.Logf("a try-lock on %s took %v", what, time.Since(start).Round(10*time.Millisecond))
		s.equal("outage of "+what, r.Outage, true)
	}

	resume := relay.Freeze()
	tryLock("a shared daemon's store")
	app.call(success, "open", fields{"urls": url})
	tryLock("a store that has never been opened")
	resume()
	app.call(success, "acquire", s.other("/opening").lock)
	relay.Freeze()
	tryLock("an open store")
}

func timeoutShortensOutage(s *scenario) {
	const timeout = 500 * time.Millisecond
	relay := storetest.NewRelay(s.T, servers.redis.Addr())
	app := s.startOpenApp(relayedStoreURL(relay))
	pid := app.helper()
	held := s.other("/held")
	options := fields{"timeout_ms": timeout.Milliseconds()}
	app.call(success, "open", options)
	app.call(success, "acquire", held.lock)
	expectOutage := func(what string, wait time.Duration, op string, args ...fields) {
		// This allows 2 seconds more, which is still less than the store gets without a timeout.
		expectOnTime(s.T, what, wait+timeout, func() {
			start := time.Now()
			s.equal("outage of "+what, app.call("unavailable", op, args...).Outage, true)
			if elapsed := time.Since(start); elapsed < wait {
				s.Errorf("%s ended after %v, before its wait", what, elapsed)
			}
		})
	}

	resume := relay.Freeze()
	expectOutage("a try-lock", 0, "acquire", s.lock, noWait)
	expectOutage("a wait", time.Second, "acquire", s.lock, fields{"wait_ms": 1000})
	expectOutage("a once", 0, "once", s.key, noWait)
	expectOutage("an inspection", 0, "inspect", named(s.name))

	// A first connection may take longer than the timeout even if the store is healthy. With equal settings, this client
	// would not need one.
	app.call(success, "open", options, fields{"prefix": "other/"})
	s.expectRefusal(app.call("unavailable", "acquire", s.lock, noWait))

	// The helper and its leases are unharmed, and it frees what the store grants late.
	resume()
	app.call(success, "release")
	s.equal("helper", app.helper(), pid)
	app.call(success, "acquire", s.lock)
}

// Every round trip takes longer than the timeout.
func timeoutSparesWorkReleasesAndJobs(s *scenario) {
	const timeout = 100 * time.Millisecond
	relay := storetest.NewRelay(s.T, servers.redis.Addr())
	app := s.startOpenApp(relayedStoreURL(relay))
	app.call(success, "open", fields{"timeout_ms": timeout.Milliseconds()})
	s.begin(app.as("once")) // a wait without a limit has no end from which the timeout could count
	relay.SetLatency(timeout)

	app.call(success, "acquire", s.lock, fields{"name": s.id, "wait_ms": 60_000})
	app.keepHolding(10 * timeout)
	app.call(success, "release")
	s.equal("result", app.as("once").call(success, "return", paidResult).Result, "paid")
	for name, options := range map[string]fields{"/minimum": hourlyJob, "/period": {"once_per": "day", "wait_ms": 0}} {
		app.enter("run_job", s.other(name).lock, options)
		s.equal("ran", app.call(success, "return").Result, true)
	}
}

// The helper's start takes longer than the timeout, and than the client would put up with its silence later on.
func slowStartIsNoOutage(s *scenario) {
	path, starts := s.wrapHelper(s.TempDir(), "sleep 12")
	app := s.startApp(sharedStoreURL(), path)
	app.call(success, "open", fields{"timeout_ms": 5000})
	app.as("waiter").send("acquire", s.lock)
	app.as("job").send("run_job", s.other("/job").lock, hourlyJob)
	app.call(success, "acquire", s.other("/try").lock, noWait)
	app.as("waiter").expect(success)
	s.expectRun(app.as("job"), 0)
	s.equal("starts", starts(), 1)
}

// The store answers each request well within the timeout, but the whole burst takes much longer.
func timeoutInBurstIsNoOutage(s *scenario) {
	const calls = 1000
	relay := storetest.NewRelay(s.T, servers.redis.Addr())
	app := s.startOpenApp(relayedStoreURL(relay))
	app.call(success, "open", fields{"timeout_ms": 1000})
	app.call(success, "acquire", s.lock) // opens the store
	relay.SetLatency(100 * time.Millisecond)

	ctx, cancel := context.WithTimeout(s.Context(), testserver.WaitTimeout)
	defer cancel()
	outcomes := countOutcomes(callEach(app.manyActors(ctx, calls), 0, func(a *actor) reply {
		return a.try("acquire", named(s.id+a.name), noWait)
	}))
	s.Logf("outcomes: %v", outcomes)
	if outcomes["success"] == 0 || outcomes["refusal"] == 0 || outcomes["success"]+outcomes["refusal"] != calls {
		s.Error("want some successes, and only refusals besides")
	}
}
