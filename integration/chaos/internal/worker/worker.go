//go:build linux

// Package worker implements the client processes of a fault test. A worker runs every workload that the store
// supports, using only Holdfast's public API, and records what it observes.
package worker

import (
	"context"
	"errors"
	"log"
	"log/slog"
	"math/rand/v2"
	"os"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/history"
	"github.com/holdfast-go/holdfast/store/anystore"
)

// Open returns a client for a store URL. It retries until ctx is done while the store is unavailable.
func Open(ctx context.Context, url string, opts *holdfast.Options) (*holdfast.Client, error) {
	for {
		client, err := anystore.Open(ctx, url, opts)
		if !errors.Is(err, holdfast.ErrUnavailable) || !sleep(ctx, retryDelay) {
			return client, err
		}
		log.Print(err)
	}
}

// Config configures a worker.
type Config struct {
	Name    string
	Peer    string // the worker whose long-lived lock this one tries to take
	URL     string
	TTL     time.Duration // of this worker's leases
	Rate    float64       // attempts per second, summed over the paced workloads
	Burst   int           // attempts in each burst
	Fresh   int           // locks per second that are acquired and kept for a while
	Keep    time.Duration // how long each of those is kept; the same for all workers, whatever their TTLs
	Epoch   history.Time  // all workers start a burst at this time and every second afterward
	Seed    uint64
	History string // the file to which events are appended
	Dir     string // a directory shared by all workers, for counters and handles

	// NeverCancel omits canceled and timed waits. They make some drivers replace connections, which would hide a failure
	// to drop stale connections after a failover.
	NeverCancel bool
}

const retryDelay = 500 * time.Millisecond

type worker struct {
	Config

	client   *holdfast.Client
	events   *os.File
	counters counters
}

// Run runs the workloads until ctx is done. It exits the process if it cannot record an event.
func Run(ctx context.Context, config Config) error {
	events, err := os.OpenFile(config.History, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	warnings := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	client, err := Open(ctx, config.URL, &holdfast.Options{TTL: config.TTL, Label: config.Name, Logger: warnings})
	if err != nil {
		return err
	}
	w := &worker{Config: config, client: client, events: events, counters: counters{dir: config.Dir}}

	workloads := w.pacedWorkloads()
	interval := time.Duration(float64(len(workloads)) / config.Rate * float64(time.Second))
	for i, load := range workloads {
		w.record(history.Event{Type: history.Joined, Name: load.name})
		a := &actor{worker: w, name: load.name, interval: interval, rand: rand.New(rand.NewPCG(config.Seed, uint64(i)))}
		go a.loop(ctx, load.attempt)
	}
	w.record(history.Event{Type: history.Joined, Name: longPrefix + w.Name})
	go w.holdLong(ctx)
	go w.challenge(ctx)
	go w.holdFresh(ctx)
	go w.bursts(ctx)
	go w.serveSurges(ctx)
	w.probe(ctx)
	return client.Close()
}

func (w *worker) record(e history.Event) {
	e.Worker, e.At = w.Name, history.Now()
	if err := history.Write(w.events, e); err != nil {
		log.Fatal(err)
	}
}

// checkError records err unless it is nil or an error that callers must expect during a fault.
func (w *worker) checkError(name string, err error) {
	for _, expected := range []error{nil, holdfast.ErrHeld, holdfast.ErrUnavailable, holdfast.ErrLost, context.Canceled} {
		if errors.Is(err, expected) {
			return
		}
	}
	w.record(history.Event{Type: history.Failed, Name: name, Err: err.Error()})
}

// sleep waits for d or until ctx is done, and reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration) bool {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}
