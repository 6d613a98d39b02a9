// Bench compares the latency and throughput of Holdfast with other lock libraries on the same servers. Run it with
// make bench. Arguments, such as "redis", restrict it to those stores.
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
	"github.com/holdfast-go/holdfast/bench/internal/page"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// A store is a kind of server and the libraries to compare on it.
type store struct {
	name            string
	start           func() (server, error)
	label           string // the heading of the first column; the default is "Holdfast"
	open            opener
	peers           []locker
	baseline        locker     // optional: the cheapest commands that lock and unlock, ignoring faults
	workloads       []int      // nil means all
	speedupTargets  [5]float64 // by workload, relative to the fastest peer; 0 means no target
	overheadTargets []float64  // by locker, the largest uncontended latency relative to the baseline
	measureRenewal  bool       // also measure the cost of holding many locks

	// statements, if set, returns the number of statements that the server has executed.
	statements func(addr string) (float64, error)
}

type opener func(ctx context.Context, addr string, o *holdfast.Options) (*holdfast.Client, error)

type server struct {
	addr, version string
	stop          func()
}

// A locker is one lock implementation. Its connections stay open until the worker exits.
type locker struct {
	name, module string
	open         func(addr string) (cycle, error)
}

// A cycle acquires and releases the named lock.
type cycle func(name string) error

// lockers returns Holdfast, the peers and the baseline, in that order.
func (s *store) lockers() []locker {
	all := append([]locker{{cmp.Or(s.label, "Holdfast"), "", s.open.cycle}}, s.peers...)
	if s.baseline.open != nil {
		all = append(all, s.baseline)
	}
	return all
}

// cycle opens a Holdfast client and returns a cycle that uses it.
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
	rounds := flag.Int("rounds", 5, "number of runs per library and workload")
	flag.DurationVar(&window, "window", window, "length of each run")
	write := flag.String("write", "", "also replace this benchmark's section of the Markdown `file`")
	flag.Parse()
	runtime.LockOSThread() // for setAffinity
	var failed error
	section := fmt.Sprintf(introduction, *rounds, window, page.Environment())
	fmt.Print(section)
	for i := range stores {
		if flag.NArg() > 0 && !slices.Contains(flag.Args(), strings.ToLower(stores[i].name)) {
			continue
		}
		text, err := measure(i, *rounds)
		if err != nil { // continue with the remaining stores
			failed = errors.Join(failed, fmt.Errorf("%s: %w", stores[i].name, err))
			continue
		}
		fmt.Print(text)
		section += text
	}
	if *write != "" {
		failed = errors.Join(failed, page.WriteSection(*write, section))
	}
	if failed != nil {
		fmt.Fprintln(os.Stderr, "bench:", failed)
		os.Exit(1)
	}
}
