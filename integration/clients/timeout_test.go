//go:build integration

package clients_test

// These scenarios define the option "timeout" of a client with a helper process. It limits the time from the end of a
// call's wait to its answer. Only a store that does not answer is an outage.

import (
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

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
