//go:build linux && integration

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
)

// jobMinimum is the minimum hold time of a job.
const jobMinimum = time.Second

// A featureClient is an interface that this program drives itself.
type featureClient interface {
	// cycle acquires and releases a lock with the given limit, or a shared one for -1, and returns its token.
	cycle(name string, limit int) (uint64, error)

	// cycleSet acquires and releases a set, and returns the number of its locks.
	cycleSet(names []string) (int, error)

	// once returns the result of the key, which is text if the work has to run.
	once(key, text string) (string, error)

	// job runs a job that does nothing, and reports whether it ran.
	job(name string) (bool, error)

	// list returns the number of locks with the prefix.
	list(prefix string) (int, error)
}

// timerOf returns a timer that checks the same results as the applications in other languages do.
func timerOf(c featureClient) featureTimer {
	return func(t *featureTask, d time.Duration) (float64, error) {
		step := stepOf(c, t)
		if t.feature == "replay" {
			if _, err := c.once(t.name, t.text); err != nil {
				return 0, err
			}
		}
		start := time.Now()
		for count := 1.0; ; count++ {
			right, err := step()
			if err != nil {
				return 0, err
			}
			if !right {
				return 0, errors.New("wrong result")
			}
			if elapsed := time.Since(start); elapsed >= d {
				return 1000 * elapsed.Seconds() / count, nil
			}
		}
	}
}

// stepOf returns a function that performs the task once, and reports whether the result is right.
func stepOf(c featureClient, t *featureTask) func() (bool, error) {
	names := t.names()
	limits := map[string]int{"lock": 1, "shared": -1, "semaphore": t.size + 1}
	var lastToken uint64
	return func() (bool, error) {
		switch t.feature {
		case "lock", "shared", "semaphore":
			token, err := c.cycle(t.name, limits[t.feature])
			right := token > lastToken
			lastToken = token
			return right, err
		case "set":
			n, err := c.cycleSet(names)
			return n == t.size, err
		case "once":
			result, err := c.once(t.name+rand.Text(), t.text)
			return result == t.text, err
		case "replay":
			result, err := c.once(t.name, "ran again")
			return result == t.text, err
		case "job":
			return c.job(t.name + rand.Text())
		case "list":
			n, err := c.list(t.name)
			return n == t.size, err
		}
		return false, fmt.Errorf("unknown feature %q", t.feature)
	}
}

type goFeatures struct {
	locks    *holdfast.Client
	runner   *once.Runner
	registry *jobs.Registry
}

func openGoFeatures(ctx context.Context, b *featureBed) (featureTimer, error) {
	locks, err := b.newClient(ctx, b.storeURL)
	if err != nil {
		return nil, err
	}
	return timerOf(&goFeatures{locks, &once.Runner{Locks: locks}, jobs.New(locks, nil)}), nil
}

func (g *goFeatures) cycle(name string, limit int) (uint64, error) {
	mode := holdfast.Limit(limit)
	if limit < 0 {
		mode = holdfast.Shared()
	}
	lease, err := g.locks.Acquire(context.Background(), name, mode)
	if err != nil {
		return 0, err
	}
	return lease.Token(), lease.Release()
}

func (g *goFeatures) cycleSet(names []string) (int, error) {
	leases, err := g.locks.AcquireAll(context.Background(), names)
	if err != nil {
		return 0, err
	}
	return len(leases.All), leases.Release()
}

func (g *goFeatures) once(key, text string) (string, error) {
	return once.Do(context.Background(), g.runner, key, func(context.Context) (string, error) { return text, nil })
}

func (g *goFeatures) job(name string) (ran bool, err error) {
	_, err = g.registry.Do(context.Background(), name, func(context.Context) error {
		ran = true
		return nil
	}, jobs.Schedule{HoldAtLeast: jobMinimum})
	return ran, err
}

func (g *goFeatures) list(prefix string) (n int, _ error) {
	for _, err := range g.locks.List(context.Background(), prefix) {
		if err != nil {
			return 0, err
		}
		n++
	}
	return n, nil
}
