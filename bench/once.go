//go:build linux && integration

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/anystore"
)

// The round trips between a store and its client or daemon.
const (
	slowLink  = 20 * time.Millisecond
	crowdLink = 4 * time.Millisecond
	usualLink = time.Millisecond
)

// runWait is how long a call waits for its run to begin.
const runWait = 10 * time.Second

// A runFunc runs empty work under an idempotency key. It reports false if the call failed before the work began, and
// an error if it failed afterward.
type runFunc func(key string) (ran bool, err error)

// smallPool is the size of a helper process's pool, as the end of a URL that has other parameters.
const smallPool = "&max_conns=4"

// distant returns s behind a relay, with the Go library and a daemon as its clients. The addresses of the result are
// those of the relay and the daemon.
func distant(s *store, urlFormat, daemonParams string, roundTrip time.Duration) *store {
	start := func(srv *server) error {
		if err := behindRelay(s, roundTrip).start(srv); err != nil {
			return err
		}
		storeURL := fmt.Sprintf(urlFormat, srv.addrs[0]) + daemonParams
		return startDaemon(srv, func(string) []string { return []string{"--store", storeURL} })
	}
	return &store{name: s.name, title: s.title, start: start, libraries: []*library{
		{name: holdfastName, openOnce: func(addrs []string, _ int) (runFunc, error) {
			return openRunner(fmt.Sprintf(urlFormat, addrs[0]))
		}},
		{name: holdfastName + " (daemon)", openOnce: func(addrs []string, callers int) (runFunc, error) {
			return runThrough(newJSONClient(addrs[1], callers)), nil
		}},
	}}
}

func openRunner(url string) (runFunc, error) {
	ctx := context.Background()
	locks, err := anystore.Open(ctx, url, nil)
	if err != nil {
		return nil, err
	}
	results, err := once.ResultsOf(ctx, locks.Store())
	if err != nil {
		return nil, err
	}
	runner := &once.Runner{Locks: locks, Results: results}
	return func(key string) (ran bool, err error) {
		work := func(context.Context) (bool, error) { return true, nil }
		ran, err = once.Do(ctx, runner, key, work, holdfast.Wait(runWait))
		if !ran {
			return false, nil
		}
		return true, err
	}, nil
}

// runThrough begins with a request that does not wait, as the client libraries do, because that costs the store less.
func runThrough(daemon *jsonClient) runFunc {
	return func(key string) (ran bool, err error) {
		var begun struct{ Lease struct{ ID string } }
		deadline := time.Now().Add(runWait)
		request := object{"key": key, "request_id": rand.Text()}
		for daemon.post("/v1/once/begin", request, &begun) != nil {
			wait := time.Until(deadline)
			if wait <= 0 {
				return false, nil
			}
			request["wait_ms"] = wait.Milliseconds()
		}
		for {
			// The daemon queues a finish before it refuses it, so the retry needs no delay.
			err := daemon.post("/v1/once/finish", object{"id": begun.Lease.ID, "result": true}, nil)
			if !errors.Is(err, errRefused) {
				return true, err
			}
		}
	}
}

// measureRuns has every caller start one run after another, each under a new key.
func measureRuns(j *job, _ *store, lib *library) (sample, error) {
	run, err := lib.openOnce(j.Addrs, j.Clients)
	if err != nil {
		return nil, err
	}
	if _, err := run(rand.Text()); err != nil { // the first one connects, and creates the table
		return nil, err
	}
	var runs, refusals atomic.Int64
	failed := make(chan error, j.Clients)
	for range j.Clients {
		go func() {
			for {
				switch ran, err := run(rand.Text()); {
				case err != nil:
					failed <- fmt.Errorf("a run was not recorded: %w", err)
					return
				case ran:
					runs.Add(1)
				default:
					refusals.Add(1)
				}
			}
		}()
	}

	window := 2 * j.Duration
	if j.Clients > 1 {
		window = 2 * runWait // a collapse shows only after the first waits have ended
	}
	n, u, err := countCycles(&runs, window, failed)
	if err != nil {
		return nil, err
	}
	if n == 0 {
		return nil, errors.New("no run was completed")
	}
	refused := float64(refusals.Load())
	return sample{
		"runs_per_s":  n / u.elapsed().Seconds(),
		"refused_pct": 100 * refused / (refused + float64(runs.Load())),
	}, nil
}

// measureGuesses times a lone caller's first runs and replays. A call guesses from the previous call whether it will
// need its lock, so the guess is always right in a series of one kind, and always wrong if the kinds alternate.
func measureGuesses(j *job, _ *store, lib *library) (sample, error) {
	run, err := lib.openOnce(j.Addrs, j.Clients)
	if err != nil {
		return nil, err
	}
	const firstRun, replay = "first_run", "replay"
	key := rand.Text()
	if _, err := run(key); err != nil { // the first call connects, and creates the table
		return nil, err
	}
	result := sample{}
	for _, series := range []struct {
		kinds  []string
		suffix string
	}{
		{[]string{firstRun}, "_ms"},
		{[]string{replay}, "_ms"},
		{[]string{firstRun, replay}, "_alternating_ms"},
	} {
		total := map[string]time.Duration{}
		rounds := 0
		for end := time.Now().Add(j.Duration); time.Now().Before(end); rounds++ {
			for _, kind := range series.kinds {
				if kind == firstRun {
					key = rand.Text()
				}
				start := time.Now()
				if ran, err := run(key); !ran || err != nil {
					return nil, errors.Join(fmt.Errorf("a %s has failed", kind), err)
				}
				total[kind] += time.Since(start)
			}
		}
		for kind, elapsed := range total {
			result[kind+series.suffix] = 1000 * elapsed.Seconds() / float64(rounds)
		}
	}
	return result, nil
}
