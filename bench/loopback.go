//go:build linux

package main

import (
	"crypto/rand"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// oneLockGoroutines identifies the loopback workload in which all goroutines use the same lock. In the others, each
// goroutine has its own.
const oneLockGoroutines = 16

// loopbackWindow returns the length of a sample.
func loopbackWindow(d time.Duration) time.Duration { return d / 10 }

// measureLoopback makes the goroutines of one client acquire and release locks as fast as they can.
func measureLoopback(j *job, _ *store, lib *library) (sample, error) {
	lock, err := lib.open(j.Addrs, j.Clients)
	if err != nil {
		return nil, err
	}
	if err := fillPool(lock, j.Clients); err != nil {
		return nil, err
	}
	if j.Clients == oneLockGoroutines && !j.isHoldfast() {
		lock = behindMutex(lock)
	}
	var cycles atomic.Int64
	failed := make(chan error, j.Clients)
	common := &resource{name: rand.Text()}
	for range j.Clients {
		r := common
		if j.Clients != oneLockGoroutines {
			r = &resource{name: rand.Text()}
		}
		go func() { failed <- r.loop(lock, &cycles) }()
	}
	window := loopbackWindow(j.Duration)
	if _, err := observe(window/4, failed); err != nil { // warm up
		return nil, err
	}
	cycles.Store(0)
	u, err := observe(window, failed)
	if err != nil {
		return nil, err
	}
	n := float64(cycles.Load())
	if n == 0 {
		return sample{"cycles_per_s": 0}, nil
	}
	return sample{"cycles_per_s": n / u.elapsed().Seconds(), "client_cpu_us": 1000 * millis(u.process) / n}, nil
}

// behindMutex makes goroutines queue within the process, as a careful user of a library without a local queue would.
func behindMutex(lock lockFunc) lockFunc {
	var mu sync.Mutex
	return func(name string) (unlockFunc, error) {
		mu.Lock()
		unlock, err := lock(name)
		if err != nil {
			mu.Unlock()
			return nil, err
		}
		return func() error {
			defer mu.Unlock()
			return unlock()
		}, nil
	}
}

// fillPool runs n cycles at once, so that the client opens its connections before the measurement.
func fillPool(lock lockFunc, n int) error {
	var g errgroup.Group
	for range n {
		g.Go(func() error { return lock.cycle(rand.Text()) })
	}
	return g.Wait()
}

// A resource is what a lock protects.
type resource struct {
	name  string
	inUse atomic.Bool
}

// loop acquires and releases the resource's lock until that fails.
func (r *resource) loop(lock lockFunc, cycles *atomic.Int64) error {
	for {
		unlock, err := lock(r.name)
		if err != nil {
			return err
		}
		if r.inUse.Swap(true) {
			return errOverlap
		}
		cycles.Add(1)
		r.inUse.Store(false)
		if err := unlock(); err != nil {
			return err
		}
	}
}
