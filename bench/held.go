//go:build linux && integration

package main

import (
	"crypto/rand"
	"fmt"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
)

// measureHeld makes one client hold many locks for one renewal interval.
func measureHeld(j *job, _ *store, lib *library) (sample, error) {
	const concurrency = 64
	lock, err := lib.open(j.Addrs, 1)
	if err != nil {
		return nil, err
	}
	if err := fillPool(lock, concurrency); err != nil {
		return nil, err
	}
	unlocks := make([]unlockFunc, j.Locks)
	before, prefix := liveBytes(), rand.Text()[:8]
	var g errgroup.Group
	g.SetLimit(concurrency)
	for i := range unlocks {
		g.Go(func() (err error) {
			unlocks[i], err = lock(prefix + strconv.Itoa(i))
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	runtime.GC()
	u, err := observe(renewalInterval+time.Second, nil) // Holdfast renews at the first tick after the interval
	if err != nil {
		return nil, err
	}
	memory := liveBytes() - before
	for i := 0; i < len(unlocks); i += 200 { // spot-check that the locks are still held
		if err := unlocks[i](); err != nil {
			return nil, fmt.Errorf("release lock %d: %w", i, err)
		}
	}
	return sample{
		"memory_mib": memory / (1 << 20), "client_cpu_pct": u.percent(u.process), "machine_cpu_pct": u.percent(u.machine),
	}, nil
}

// liveBytes returns the size of the reachable heap and the goroutine stacks.
func liveBytes() float64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc + m.StackInuse)
}
