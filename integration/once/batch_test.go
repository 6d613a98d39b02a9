//go:build integration

package once_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mongotest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/anystore"
)

// A batch is a crowd of runs that start at once, with the default TTL and a database that is 20 ms away.
type batch struct {
	runs        int
	resultSize  int
	endTogether bool // the work waits until all runs have begun
	nested      bool // the work takes a free lock and makes another run, each with a wait of 10 seconds
}

// This repeats the daemon's TestBatchCompletesWorkThatHasBegun on real servers.
func TestBatchCompletesWorkThatHasBegun(t *testing.T) {
	tier.Long(t)
	program := filepath.Join(t.TempDir(), "holdfastd")
	must(t, testserver.BuildDaemon(program))
	batches := map[string]batch{
		"17 KB":      {runs: 1200, resultSize: 17_000},
		"1 MB":       {runs: 500, resultSize: 1_000_000},
		"common end": {runs: 2500, endTogether: true},
		"nested":     {runs: 1000, nested: true},
	}
	for _, name := range []string{"PostgreSQL", "MariaDB", "MongoDB"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // the slow link leaves the cores idle
			url := distantDatabase(t, name)
			for name, b := range batches {
				t.Run(name+"/direct", func(t *testing.T) { b.check(t, url, 1) })
				// The clients together make more requests than the daemon can serve before they are refused.
				t.Run(name+"/daemon", func(t *testing.T) { b.check(t, startDaemon(t, program, url), 10) })
			}
		})
	}
}

// distantDatabase starts a server behind a slow link, and returns its URL with the pool of a helper process.
func distantDatabase(t *testing.T, name string) string {
	start, params := serverStarters[name], "?max_conns=4"
	if name == "MongoDB" {
		start = func() (server, error) { return mongotest.Start() }
		params = "/test?directConnection=true&maxPoolSize=9" // its results have no pool of their own
	}
	s, err := start()
	must(t, err)
	t.Cleanup(s.Close)
	relay := storetest.NewRelay(t, s.Addr())
	relay.SetLatency(10 * time.Millisecond)
	return strings.Replace(s.URL(), s.Addr(), relay.Addr(), 1) + params
}

// startDaemon starts holdfastd on a store, and returns its URL.
func startDaemon(t *testing.T, program, storeURL string) string {
	d, err := testserver.NewServer("holdfastd")
	must(t, err)
	d.Command = func() *exec.Cmd { return exec.Command(program, "--listen", d.Addr(), "--store", storeURL) }
	d.Ready = func() bool {
		response, err := http.Get("http://" + d.Addr() + "/livez")
		return err == nil && response.Body.Close() == nil
	}
	must(t, d.Start())
	t.Cleanup(d.Close)
	return "holdfast://" + d.Addr()
}

// check divides the batch among the given number of clients, and verifies that each run succeeds and keeps its lock.
func (b batch) check(t *testing.T, url string, clients int) {
	opts := &holdfast.Options{Prefix: t.Name() + "/"}
	var losses atomic.Int64
	opts.OnEvent = func(e holdfast.Event) {
		if e.Type == holdfast.EventLost {
			losses.Add(1)
		}
	}
	var runners []*once.Runner
	for range clients {
		locks, err := anystore.Open(t.Context(), url, opts)
		must(t, err)
		defer locks.Close()
		results, err := once.ResultsOf(t.Context(), locks.Store())
		must(t, err)
		runners = append(runners, &once.Runner{Locks: locks, Results: results})
	}

	result := strings.Repeat("x", b.resultSize)
	var begun, ended sync.WaitGroup
	begun.Add(b.runs)
	failures := make(chan error, b.runs)
	for i := range b.runs {
		ended.Go(func() {
			runner := runners[i%clients]
			markBegun := sync.OnceFunc(begun.Done)
			defer markBegun() // in case the run is refused
			_, err := once.Do(t.Context(), runner, fmt.Sprint(i), func(ctx context.Context) (string, error) {
				markBegun()
				if b.endTogether {
					begun.Wait()
				}
				if b.nested {
					return result, callNested(ctx, runner, fmt.Sprint("nested/", i))
				}
				return result, nil
			})
			if err != nil {
				failures <- err
			}
		})
	}
	ended.Wait()
	if failed := len(failures); failed > 0 {
		t.Errorf("%d of %d runs failed, such as: %v", failed, b.runs, <-failures)
	}
	if losses.Load() > 0 {
		t.Errorf("%d locks were lost", losses.Load())
	}
}

func callNested(ctx context.Context, runner *once.Runner, name string) error {
	wait := holdfast.Wait(10 * time.Second)
	lockErr := runner.Locks.Do(ctx, name, func(context.Context) error { return nil }, wait)
	_, runErr := once.Do(ctx, runner, name, func(context.Context) (bool, error) { return true, nil }, wait)
	return errors.Join(lockErr, runErr)
}
