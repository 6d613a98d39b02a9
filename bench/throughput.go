//go:build linux && integration

package main

import (
	"crypto/rand"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// commitClients is the number of clients among which the commit section divides its goroutines.
const commitClients = 2

// commitWindow returns the length of a sample with slow commits.
func commitWindow(d time.Duration) time.Duration { return 2 * d }

// measureCommits looks for serialization between unrelated locks, which a slow commit makes visible. A convoy can
// sustain itself once it has formed, so the goroutines provoke one by arriving while the standby stalls.
func measureCommits(j *job, _ *store, lib *library) (sample, error) {
	const arrivalInterval = 20 * time.Millisecond
	locks, err := openGoroutines(j, lib, commitClients)
	if err != nil {
		return nil, err
	}
	resume, err := stallStandby(j.Addrs[0])
	if err != nil {
		return nil, err
	}
	w := newThroughput(len(locks))
	for _, lock := range locks {
		w.start(lock)
		testserver.Sleep(arrivalInterval)
	}
	if err := resume(); err != nil {
		return nil, err
	}
	return w.measure(commitWindow(j.Duration))
}

// serviceWindow returns the length of a sample of a lock service.
func serviceWindow(d time.Duration) time.Duration { return d / 4 }

// measureService measures what a cycle costs a server and its client together.
func measureService(j *job, _ *store, lib *library) (sample, error) {
	locks, err := openGoroutines(j, lib, 1)
	if err != nil {
		return nil, err
	}
	w := newThroughput(len(locks))
	for _, lock := range locks {
		w.start(lock)
	}
	return w.measure(serviceWindow(j.Duration))
}

// openGoroutines divides j.Clients goroutines among the given number of clients, and returns each goroutine's client.
func openGoroutines(j *job, lib *library, clients int) ([]lockFunc, error) {
	goroutines := j.Clients / clients
	var locks []lockFunc
	for range clients {
		lock, err := lib.open(j.Addrs, goroutines)
		if err != nil {
			return nil, err
		}
		if err := fillPool(lock, goroutines); err != nil {
			return nil, err
		}
		locks = append(locks, slices.Repeat([]lockFunc{lock}, goroutines)...)
	}
	return locks, nil
}

// A throughput is a workload in which each goroutine acquires and releases its own lock as fast as it can.
type throughput struct {
	cycles atomic.Int64
	failed chan error
}

func newThroughput(goroutines int) *throughput {
	return &throughput{failed: make(chan error, goroutines)}
}

func (w *throughput) start(lock lockFunc) {
	r := &resource{name: rand.Text()}
	go func() { w.failed <- r.loop(lock, &w.cycles) }()
}

func (w *throughput) measure(window time.Duration) (sample, error) {
	n, u, err := countCycles(&w.cycles, window, w.failed)
	if err != nil {
		return nil, err
	}
	if n == 0 {
		return nil, errors.New("no cycle was completed")
	}
	return sample{
		"cycles_per_s":     n / u.elapsed().Seconds(),
		"cycles_per_cpu_s": n / (u.process + u.servers).Seconds(),
	}, nil
}
