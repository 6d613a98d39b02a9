// Command bench compares Holdfast with other lock libraries on the same servers, side by side, and writes
// docs/reference/benchmarks.md. Run it with make bench. With names of stores as arguments it measures only those.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// store is a place for locks, and the ways to lock a name there.
type store struct {
	name            string
	start           func() (server, error)
	label           string // what the column of Holdfast is called, if not so
	open            opener
	peers           []locker
	baseline        locker     // the cheapest commands that lock and unlock, with no regard for what can go wrong; may be missing
	workloads       []int      // what is done; nil means all
	speedupTargets  [5]float64 // how fast Holdfast should be beside the best peer, job by job; 0 is no goal
	overheadTargets []float64  // how many times as long as raw a free name may take, by Holdfast and by the first peers
	measureRenewal  bool       // also measure what it takes to keep many locks

	// statements tells how many the server has run until now. It may be missing.
	statements func(addr string) (float64, error)
}

type opener func(ctx context.Context, addr string, o *holdfast.Options) (*holdfast.Client, error)

type server struct {
	addr, version string
	stop          func()
}

// locker is one way to lock. What it opens ends with the process.
type locker struct {
	name, module string
	open         func(addr string) (cycle, error)
}

// pair locks a name and unlocks it.
type cycle func(name string) error

// lockers are all ways to lock a name in the store, Holdfast first and the raw commands last.
func (s *store) lockers() []locker {
	all := append([]locker{{cmp.Or(s.label, "Holdfast"), "", s.open.cycle}}, s.peers...)
	if s.baseline.open != nil {
		all = append(all, s.baseline)
	}
	return all
}

// pair locks with Holdfast.
func (open opener) cycle(addr string) (cycle, error) {
	ctx := context.Background()
	locks, err := open(ctx, addr, nil)
	return func(name string) error {
		lease, err := locks.Acquire(ctx, name)
		if err != nil {
			return err
		}
		return lease.Release()
	}, err
}

var stores = []store{
	memory, file, redis, redlock, memcached, etcd, zookeeper,
	mysql("lease"), mysql("session"), mysql("row"), postgres(pglock.Lease), postgres(pglock.Session), daemon,
}

func main() {
	if len(os.Args) == 3 && os.Args[1] == "worker" {
		runWorker(os.Args[2])
		return
	}
	rounds := flag.Int("rounds", 5, "how often each library does each job")
	flag.DurationVar(&window, "window", window, "how long each library does a job")
	write := flag.String("write", "", "also write the page to this `file`")
	flag.Parse()
	runtime.LockOSThread() // for useCores
	var failed error
	page := header(*rounds)
	fmt.Print(page)
	for i := range stores {
		if flag.NArg() > 0 && !slices.Contains(flag.Args(), strings.ToLower(stores[i].name)) {
			continue
		}
		text, err := measure(i, *rounds)
		if err != nil { // the others are still measured
			failed = errors.Join(failed, fmt.Errorf("%s: %w", stores[i].name, err))
			continue
		}
		fmt.Print(text)
		page += text
	}
	if *write != "" {
		failed = errors.Join(failed, os.WriteFile(*write, []byte(page), 0o644)) //nolint:gosec // a page for all to read
	}
	if failed != nil {
		fmt.Fprintln(os.Stderr, "bench:", failed)
		os.Exit(1)
	}
}
