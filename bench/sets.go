//go:build linux && integration

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/anystore"
)

const (
	// setsSection compares free sets in the other languages with those of their peers.
	setsSection = "apps-sets"

	inOrderName = "one by one"

	// Each contended set has setSize of setStock locks, so two sets overlap in two cases of three.
	setSize, setStock = 10, 100
)

// A setFunc blocks until it has acquired all of the named locks.
type setFunc func(names []string) (unlockFunc, error)

// setsOn returns s with a round trip of 1 ms. Its libraries are AcquireAll and, for comparison, a loop over Acquire.
func setsOn(s *store, urlFormat string) *store {
	with := func(acquire func(*holdfast.Client, []string) (unlockFunc, error)) func([]string) (setFunc, error) {
		return func(addrs []string) (setFunc, error) {
			client, err := anystore.Open(context.Background(), fmt.Sprintf(urlFormat, addrs[0]), nil)
			return func(names []string) (unlockFunc, error) { return acquire(client, names) }, err
		}
	}
	remote := behindRelay(s, usualLink)
	remote.libraries = []*library{
		{name: holdfastName, openSets: with(acquireTogether)},
		{name: inOrderName, openSets: with(acquireInOrder)},
	}
	return remote
}

func acquireTogether(client *holdfast.Client, names []string) (unlockFunc, error) {
	leases, err := client.AcquireAll(context.Background(), names)
	return leases.Release, err
}

// acquireInOrder acquires each lock under the one before, as AcquireAll does, and releases them concurrently.
func acquireInOrder(client *holdfast.Client, names []string) (unlockFunc, error) {
	var leases []*holdfast.Lease
	ctx := context.Background()
	for _, name := range slices.Sorted(slices.Values(names)) {
		lease, err := client.Acquire(ctx, name)
		if err != nil {
			return nil, err
		}
		leases, ctx = append(leases, lease), lease.Context()
	}
	return func() error {
		var g errgroup.Group
		for _, lease := range leases {
			g.Go(lease.Release)
		}
		return g.Wait()
	}, nil
}

// measureContendedSets has independent clients take random sets from a common stock, and hold each for holdTime.
func measureContendedSets(j *job, _ *store, lib *library) (sample, error) {
	stock := make([]resource, setStock)
	for i := range stock {
		stock[i].name = rand.Text()
	}
	var clients []setFunc
	for range j.Clients {
		lock, err := lib.openSets(j.Addrs)
		if err != nil {
			return nil, err
		}
		clients = append(clients, lock)
	}
	var (
		sets   atomic.Int64
		mu     sync.Mutex
		waits  []float64
		failed = make(chan error, j.Clients)
	)
	for _, lock := range clients {
		go func() {
			for {
				waited, err := useRandomSet(lock, stock)
				if err != nil {
					failed <- err
					return
				}
				sets.Add(1)
				mu.Lock()
				waits = append(waits, millis(waited))
				mu.Unlock()
			}
		}()
	}
	n, u, err := countCycles(&sets, j.Duration, failed)
	if err != nil {
		return nil, err
	}
	if n == 0 {
		return nil, errors.New("no set was acquired")
	}
	mu.Lock()
	defer mu.Unlock()
	return sample{"sets_per_s": n / u.elapsed().Seconds(), "wait_max_ms": slices.Max(waits)}, nil
}

// useRandomSet acquires, holds and releases one set, and returns how long it waited for the set.
func useRandomSet(lock setFunc, stock []resource) (time.Duration, error) {
	chosen := mathrand.Perm(len(stock))[:setSize]
	var names []string
	for _, i := range chosen {
		names = append(names, stock[i].name)
	}
	start := time.Now()
	unlock, err := lock(names)
	if err != nil {
		return 0, err
	}
	waited := time.Since(start)
	for _, i := range chosen {
		if stock[i].inUse.Swap(true) {
			return 0, errOverlap
		}
	}
	<-time.After(holdTime)
	for _, i := range chosen {
		stock[i].inUse.Store(false)
	}
	return waited, unlock()
}
