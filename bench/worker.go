package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// window is how long each library runs in each round.
var window = 500 * time.Millisecond

// renewalWindow returns how long to measure renewals. By default it is a third of the TTL: one renewal per lock.
func renewalWindow() time.Duration { return 20 * window }

// A task is the input of a worker process.
type task struct {
	Store, Locker int
	Addr          string
	Window        time.Duration
	Callers       int  // goroutines
	DistinctLocks bool // each goroutine uses a different lock
	Hold          bool // hold many locks instead of cycling
}

// A result is the output of a worker. The worker first prints an empty result to signal that it is ready.
type result struct {
	Cycles     []float64     // completed cycles, by caller
	Median     time.Duration // latency of one cycle
	CPU        time.Duration
	Statements float64 // executed by the server
	Err        string
}

// run starts the task in several worker processes at once and returns their results.
func run(t *task, workers int) ([]result, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	t.Window = window
	text, err := json.Marshal(t)
	exe, err1 := os.Executable()
	in, startSignal, err2 := os.Pipe() // closing it starts the workers
	lines, out, err3 := os.Pipe()
	if err := errors.Join(err, err1, err2, err3); err != nil {
		return nil, err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for range workers {
		cmd := exec.CommandContext(ctx, exe, "worker", string(text))
		cmd.Stdin, cmd.Stdout, cmd.Stderr = in, out, os.Stderr
		if err := cmd.Start(); err != nil {
			return nil, err
		}
		wg.Go(func() { _ = cmd.Wait() }) // failures are reported in the result
	}
	defer startSignal.Close() //nolint:errcheck // nothing is written
	_, _ = in.Close(), out.Close()
	defer lines.Close() //nolint:errcheck // read-only
	results, decoder := make([]result, workers), json.NewDecoder(lines)
	for range 2 {
		for i := range results {
			if err := decoder.Decode(&results[i]); err != nil {
				return nil, err
			}
			if results[i].Err != "" {
				return nil, errors.New(results[i].Err)
			}
		}
		_ = startSignal.Close()
	}
	return results, nil
}

// runWorker runs a JSON-encoded task and prints its result.
func runWorker(text string) {
	var t task
	err := json.Unmarshal([]byte(text), &t)
	window = t.Window
	var r result
	if err == nil && t.Hold {
		r, err = hold(&t)
	} else if err == nil {
		r, err = contend(&t)
	}
	if err != nil {
		r = result{Err: err.Error()}
	}
	_ = json.NewEncoder(os.Stdout).Encode(r)
}

func awaitStart() {
	_ = json.NewEncoder(os.Stdout).Encode(result{})
	_, _ = io.Copy(io.Discard, os.Stdin)
}

// contend locks and unlocks in a loop for one window.
func contend(t *task) (r result, err error) {
	lock, err := stores[t.Store].lockers()[t.Locker].open(t.Addr)
	if err != nil {
		return r, err
	}
	name := func(caller int) string {
		if t.DistinctLocks {
			return "own/" + strconv.Itoa(caller)
		}
		return "one"
	}
	// Keep one-time setup for each lock out of the measurement.
	if err := concurrently(t.Callers, func(i int) error { return lock(name(i)) }); err != nil {
		return r, err
	}
	awaitStart()
	r.Cycles = make([]float64, t.Callers)
	var latencies [1 << 14]time.Duration // a ring buffer of the first caller's latencies
	var done atomic.Bool
	time.AfterFunc(window, func() { done.Store(true) })
	err = concurrently(t.Callers, func(i int) error {
		for before := time.Now(); ; r.Cycles[i]++ {
			if err := lock(name(i)); err != nil || done.Load() {
				return err
			}
			if i == 0 {
				now := time.Now()
				latencies[int(r.Cycles[0])%len(latencies)] = now.Sub(before)
				before = now
			}
		}
	})
	if n := min(int(r.Cycles[0]), len(latencies)); n > 0 {
		slices.Sort(latencies[:n])
		r.Median = latencies[n/2]
	}
	return r, err
}

func concurrently(callers int, f func(i int) error) error {
	errs := make([]error, callers)
	var wg sync.WaitGroup
	for i := range callers {
		wg.Go(func() { errs[i] = f(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// hold acquires 10,000 locks and measures the CPU time and statements needed to renew them.
func hold(t *task) (r result, err error) {
	ctx, s := context.Background(), &stores[t.Store]
	locks, err := s.open(ctx, t.Addr, nil)
	if err != nil {
		return r, err
	}
	err = concurrently(20, func(caller int) error {
		for i := range 500 {
			if _, err := locks.Acquire(ctx, fmt.Sprintf("held/%d/%d", caller, i)); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return r, err
	}
	awaitStart()
	count := s.statements
	if count == nil {
		count = func(string) (float64, error) { return 0, nil }
	}
	before, err1 := count(t.Addr)
	cpu := cpuTime()
	<-time.After(renewalWindow())
	r.CPU = cpuTime() - cpu
	r.Statements, err = count(t.Addr)
	r.Statements -= before
	return r, errors.Join(err, err1)
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

var allCores = func() (cores unix.CPUSet) {
	_ = unix.SchedGetaffinity(0, &cores)
	return cores
}()

// setAffinity restricts future child processes to one core, or allows all. The caller must be locked to its thread.
func setAffinity(singleCore bool) {
	cores := allCores
	for i := 0; singleCore && cores.Count() > 1; i++ {
		cores.Clear(i)
	}
	_ = unix.SchedSetaffinity(0, &cores)
}
