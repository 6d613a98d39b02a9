//go:build linux && integration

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
const oneLockGoroutines = 8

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
	n, u, err := countCycles(&cycles, loopbackWindow(j.Duration), failed)
	if err != nil {
		return nil, err
	}
	if n == 0 {
		return sample{"cycles_per_s": 0}, nil
	}
	return sample{
		"cycles_per_s":     n / u.elapsed().Seconds(),
		"cycles_per_cpu_s": n / (u.process + u.servers).Seconds(),
		"client_cpu_us":    1000 * millis(u.process) / n,
	}, nil
}

// countCycles returns the increase of a counter during the window, which follows a warm-up.
func countCycles(cycles *atomic.Int64, window time.Duration, failed <-chan error) (float64, usage, error) {
	if _, err := observe(window/4, failed); err != nil {
		return 0, usage{}, err
	}
	var before, after int64
	u, err := measureUsage(func() error {
		before = cycles.Load()
		err := sleep(window, failed)
		after = cycles.Load()
		return err
	})
	return float64(after - before), u, err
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

// use acquires and releases the resource's lock.
func (r *resource) use(lock lockFunc) error {
	unlock, err := lock(r.name)
	if err != nil {
		return err
	}
	if r.inUse.Swap(true) {
		return errOverlap
	}
	r.inUse.Store(false)
	return unlock()
}

// loop uses the resource until that fails.
func (r *resource) loop(lock lockFunc, cycles *atomic.Int64) error {
	for {
		if err := r.use(lock); err != nil {
			return err
		}
		cycles.Add(1)
	}
}
