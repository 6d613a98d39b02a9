//go:build linux && integration

package main

import (
	"crypto/rand"
	"fmt"
	"time"
)

// The numbers of waiters whose costs are compared.
const (
	smallCrowd = 100
	largeCrowd = 1000
)

// drainLimit is how long a crowd has to get through its lock.
const drainLimit = 20 * time.Second

// measureCrowd makes many waiters queue for one lock at once. It observes them at rest for one renewal interval, in
// which each refreshes its place in the queue, and then releases the lock to them.
func measureCrowd(j *job, _ *store, lib *library) (sample, error) {
	net, err := newNetwork(j.Addrs)
	if err != nil {
		return nil, err
	}
	locks, err := lib.openCrowd(net.addrs(), 1+j.Clients)
	if err != nil {
		return nil, err
	}
	r := &resource{name: rand.Text()}
	unlock, err := locks[0](r.name)
	if err != nil {
		return nil, err
	}
	r.inUse.Store(true)
	results := make(chan error, j.Clients) // receives nil for each waiter that was served
	for _, lock := range locks[1:] {
		go func() { results <- r.use(lock) }()
	}

	// Arrivals must be over before the observation begins, and the refreshes that follow them must fall within it.
	arrivalTime := time.Second + time.Duration(j.Clients)*7*time.Millisecond
	if err := sleep(arrivalTime, results); err != nil {
		return nil, err
	}
	bytesBefore := net.bytes()
	u, err := observe(renewalInterval, results)
	if err != nil {
		return nil, err
	}
	traffic := float64(net.bytes() - bytesBefore)

	r.inUse.Store(false)
	if err := unlock(); err != nil {
		return nil, fmt.Errorf("release the holder's lock: %w", err)
	}
	s, err := drain(results, j.Clients)
	if err != nil {
		return nil, err
	}
	s["waiter_bytes_per_s"] = traffic / float64(j.Clients) / u.elapsed().Seconds()
	s["total_cpu_pct"] = u.percent(u.process + u.servers)
	return s, nil
}

// drain collects the results of the waiters until all have been served, one fails or drainLimit has elapsed.
func drain(results <-chan error, waiters int) (sample, error) {
	start := time.Now()
	limit := time.After(drainLimit)
	previous := start
	var longestPause time.Duration
	served := 0
	for timedOut := false; served < waiters && !timedOut; {
		select {
		case err := <-results:
			if err != nil {
				return nil, fmt.Errorf("a waiter failed after %d were served: %w", served, err)
			}
			served++
		case <-limit:
			timedOut = true
		}
		now := time.Now()
		longestPause = max(longestPause, now.Sub(previous))
		previous = now
	}
	return sample{
		"unserved":     float64(waiters - served),
		"grants_per_s": float64(served) / time.Since(start).Seconds(),
		"pause_max_ms": millis(longestPause),
	}, nil
}
