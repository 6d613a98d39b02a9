//go:build integration

package once_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/once"
)

// A requestCounter counts the packets that a client sends. One caller waits for each response, and sends little, so
// each packet is a request.
type requestCounter struct{ atomic.Int64 }

func (c *requestCounter) Write(p []byte) (int, error) {
	c.Add(1)
	return len(p), nil
}

// fewest returns the lowest number of requests in several calls. Any one of them may have to connect, load a script or
// sweep, and may coincide with a heartbeat.
func (c *requestCounter) fewest(calls int, call func(i int)) int64 {
	fewest := int64(math.MaxInt64)
	for i := range calls {
		before := c.Load()
		call(i)
		fewest = min(fewest, c.Load()-before)
	}
	return fewest
}

// throughRelay returns another client of a's database, with parameters for the store's URL. Its db is a's own.
func (a *app) throughRelay(t *testing.T, params string) (*app, *testserver.Relay, *requestCounter) {
	relay := storetest.NewRelay(t, a.server.Addr())
	counter := &requestCounter{}
	relay.SetTap(func() io.Writer { return counter })
	distant := *a
	distant.Runner = newApp(t, strings.Replace(a.url, a.server.Addr(), relay.Addr(), 1)+params).Runner
	return &distant, relay, counter
}

func TestRequestsPerRun(t *testing.T) {
	forEachServer(t, func(t *testing.T, a *app) {
		a, _, counter := a.throughRelay(t, "")
		do := func(i int) {
			_, err := once.Do(t.Context(), &a.Runner, fmt.Sprint(i), func(context.Context) (int, error) { return i, nil })
			must(t, err)
			// This waits for a release in the background.
			must(t, a.Locks.Do(t.Context(), fmt.Sprint(once.LockPrefix, i), func(context.Context) error { return nil }))
		}
		const forWaiting = 2
		const want = 5 // look up, acquire, begin, finish and release
		if got := counter.fewest(20, do) - forWaiting; got != want {
			t.Errorf("a first run takes %d requests, want %d", got, want)
		}
		if got := counter.fewest(20, do) - forWaiting; got != 1 {
			t.Errorf("a replay takes %d requests, want 1", got)
		}
	})
}

func TestScanReadsFewRowsBeyondItsPrefix(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, a *app) {
		rows := []string{"('job', 'x', 4000000000)"}
		value := strings.Repeat("x", 500)
		for i := range 1000 {
			rows = append(rows, fmt.Sprintf("('once/%d', '%s', 4000000000)", i, value))
		}
		a.exec(t, "INSERT INTO holdfast_once VALUES "+strings.Join(rows, ", "))
		a, relay, _ := a.throughRelay(t, "")
		before := relay.Bytes()
		found := 0
		for _, err := range a.Results.Scan(t.Context(), "job") {
			must(t, err)
			found++
		}
		if size := relay.Bytes() - before; found != 1 || size >= 100_000 {
			t.Errorf("found %d records with %d bytes, want 1 with under 100 kB", found, size)
		}
	})
}

// pgx would ping a connection that has been idle for a second.
func TestIdleConnectionCostsNoRequest(t *testing.T) {
	forServers(t, func(t *testing.T, a *app) {
		a, relay, counter := a.throughRelay(t, "")
		idleThenLoad := func(int) {
			testserver.Sleep(1100 * time.Millisecond)
			_, err := a.Results.Load(t.Context(), "k")
			must(t, err)
		}
		if got := counter.fewest(2, idleThenLoad); got != 1 {
			t.Errorf("a load takes %d requests, want 1", got)
		}
		relay.Disconnect() // the store must still notice that
		idleThenLoad(0)
	}, "PostgreSQL")
}

// With a helper process's pool, this is several times as many calls as can begin in the 3 seconds that they have.
func TestOverloadRefusesRunsBeforeTheyCostAnything(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, a *app) {
		a, relay, counter := a.throughRelay(t, "?max_conns=4")
		lease, err := a.Locks.Acquire(t.Context(), "held")
		must(t, err)
		relay.SetLatency(2 * time.Millisecond)

		var runs, refusals atomic.Int64
		concurrently(t, 2000, func(i int) error {
			work := func(context.Context) (bool, error) { return true, nil }
			ran, err := once.Do(t.Context(), &a.Runner, fmt.Sprint(i), work, holdfast.Wait(0))
			if ran {
				runs.Add(1)
				return err
			}
			if errors.Is(err, holdfast.ErrRefused) && strings.Contains(err.Error(), "raise max_conns") {
				refusals.Add(1)
			}
			return nil
		})
		must(t, lease.Release())
		const setup = 200 // connecting, sweeps and renewals
		requests := counter.Load()
		if runs.Load() == 0 || refusals.Load() == 0 || requests > 7*runs.Load()+setup {
			t.Errorf("%d runs and %d refusals took %d requests", runs.Load(), refusals.Load(), requests)
		}
		a.wantInt(t, `SELECT COUNT(*) FROM holdfast_once WHERE data LIKE '%"done":true%'`, int(runs.Load()))
	})
}
