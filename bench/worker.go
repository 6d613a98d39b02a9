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

// window is the time of one library in one round.
var window = 500 * time.Millisecond

// heldWindow is a third of the default TTL, if window is not changed: each lock is renewed once.
func renewalWindow() time.Duration { return 20 * window }

// task is what one worker does, a process.
type task struct {
	Store, Locker int
	Addr          string
	Window        time.Duration
	Callers       int  // goroutines
	DistinctLocks bool // each has a name of its own, in place of one for all
	Hold          bool // hold many locks and do nothing
}

// result is what a worker prints: an empty one when it is ready, and what it did.
type result struct {
	Cycles     []float64     // how often each caller locked and unlocked
	Median     time.Duration // of a pair
	CPU        time.Duration
	Statements float64 // statements, by the server
	Err        string
}

// run lets workers begin the same task together.
func run(t *task, workers int) ([]result, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	t.Window = window
	text, err := json.Marshal(t)
	exe, err1 := os.Executable()
	in, startSignal, err2 := os.Pipe() // they begin when it ends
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
		wg.Go(func() { _ = cmd.Wait() }) // it tells its result itself
	}
	defer startSignal.Close() //nolint:errcheck // nothing is written
	_, _ = in.Close(), out.Close()
	defer lines.Close() //nolint:errcheck // only read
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

// work is a worker.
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

// contend locks and unlocks until the time is over.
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
	// Who comes to a name first may have to make things for it.
	if err := concurrently(t.Callers, func(i int) error { return lock(name(i)) }); err != nil {
		return r, err
	}
	awaitStart()
	r.Cycles = make([]float64, t.Callers)
	var latencies [1 << 14]time.Duration // the last ones of the first caller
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

// hold measures what it takes to keep many locks.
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

// useCores lets what this goroutine starts from now on run on one core, or on all. It must keep its thread.
func setAffinity(singleCore bool) {
	cores := allCores
	for i := 0; singleCore && cores.Count() > 1; i++ {
		cores.Clear(i)
	}
	_ = unix.SchedSetaffinity(0, &cores)
}
