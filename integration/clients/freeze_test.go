//go:build integration

package clients_test

import (
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mongotest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/anystore"
)

// A server that resumes executes the acquires that its clients have long abandoned. This repeats tests that the core
// and the daemon have in simulated time.
func TestLateGrantOfFrozenStoreIsFreed(t *testing.T) {
	tier.Long(t)
	var wg sync.WaitGroup
	wg.Go(func() { t.Run("redis", func(t *testing.T) { testFreeze(t, redistest.Start) }) })
	wg.Go(func() { t.Run("postgres", func(t *testing.T) { testFreeze(t, pgtest.Start) }) })
	wg.Go(func() { t.Run("mysql", func(t *testing.T) { testFreeze(t, mysqltest.Start) }) })
	wg.Go(func() { t.Run("mongodb", func(t *testing.T) { testFreeze(t, mongotest.Start) }) })
	wg.Wait()
}

type pausableServer interface {
	URL() string
	Pause() (resume func())
	Close()
}

func testFreeze[S pausableServer](t *testing.T, start func(...string) (S, error)) {
	server, err := start()
	must(t, err)
	t.Cleanup(server.Close)
	client, err := anystore.Open(t.Context(), server.URL(), nil)
	must(t, err)
	defer client.Close()

	// Each client takes its lock once, so that its next request goes to an established connection.
	lease, err := client.Acquire(t.Context(), "go")
	must(t, err)
	must(t, lease.Release())
	names := []string{"go"}
	drivers := map[string]*driver{}
	withTTL := fields{"ttl_ms": defaultTTL.Milliseconds()} // PHP has no default
	for _, lang := range wireLanguages() {
		url := server.URL()
		if lang.isPHP() {
			url = startDaemon(t, url).url()
		}
		d := startDriver(t, lang, fields{"urls": url})
		d.call(success, "acquire", named(lang.name), withTTL)
		d.call(success, "release")
		drivers[lang.name] = d
		names = append(names, lang.name)
	}

	resume := server.Pause()
	for name, d := range drivers {
		d.send("acquire", named(name), withTTL, noWait)
	}
	_, err = client.TryAcquire(t.Context(), "go")
	storetest.WantError(t, "TryAcquire", err, holdfast.ErrUnavailable)
	testserver.Sleep(2 * time.Minute) // outlasts the clients' own retries of a release
	for _, d := range drivers {
		d.expect("unavailable")
	}
	resume()

	testserver.Sleep(5 * time.Second)
	for _, name := range names {
		lease, err := client.TryAcquire(t.Context(), name)
		if err != nil {
			t.Error(err)
			continue
		}
		must(t, lease.Release())
	}
}
