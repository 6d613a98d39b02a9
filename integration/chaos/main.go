//go:build linux

// Chaos tests Holdfast's guarantees by injecting faults into real servers while worker processes acquire locks.
// It requires Linux, root, iproute2 and nftables, and must be run inside the checkout:
//
//	go run ./integration/chaos -topologies etcd -stages single -faults isolate-follower
//
// Each run has private PID, network and mount namespaces and keeps its data in memory. It does not touch the host's
// network, and leaves nothing behind even if it is killed.
//
// The program exits with status 1 if any run fails. It then prints the command that repeats the run, and the offending
// intervals in seconds on the machine's monotonic clock:
//
//	overlap at 3365.358808: "long/worker3"
//	    worker3 [3360.285158, 3365.674845) limit 1 token 460334254531005696
//	    worker2 [3365.358808, 3365.358826) limit 1 token 460334255830536704
//	    during restart-all (all servers) at 3365.145355, healed 3365.402544
//
// A seed repeats the fault schedule but not the scheduling of threads and packets, so reproducing a race may take
// several rounds.
//
// To add a topology, implement topology.Cluster and list it in topology.All. It can reuse that package's faults or
// define its own. The workers open its URL with anystore.
//
// See docs/reference/fault-tests.md for the method, and results.csv for the latest results.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/worker"
)

func main() {
	runChildRole()
	log.SetFlags(log.Ltime)

	var c campaign
	flag.StringVar(&c.topologies, "topologies", "", "comma-separated topology `names` (default all)")
	flag.StringVar(&c.faults, "faults", "", "comma-separated fault `names` (default all)")
	flag.StringVar(&c.stages, "stages", "single,load,overlap", "comma-separated stage `names`")
	flag.DurationVar(&c.base.TTL, "ttl", 0, "the clients' TTL (default 30s, or 6s in the overlap stage)")
	flag.Float64Var(&c.cores, "cores", float64(runtime.NumCPU()), "number of cores that concurrent runs may keep busy")
	flag.Uint64Var(&c.base.Seed, "seed", 0, "seed for the fault schedule and the workloads (default random)")
	flag.IntVar(&c.base.Rounds, "rounds", 1, "number of times each fault is injected in a run")
	flag.Float64Var(&c.base.Load, "load", 0.3, "multiplier for each topology's request rate")
	flag.Float64Var(&c.base.Surge, "surge", 0, "multiplier for floods and crowds (default 1, or 0.2 in the overlap stage)")
	flag.StringVar(&c.base.Params, "params", "", "URL `query` that replaces the failover settings, such as grace=0")
	flag.StringVar(&c.base.Worker, "worker", "", "`path` of another build of this program to use for the workers")
	flag.StringVar(&c.base.Logs, "logs", "", "save the history and logs of failed runs in this `directory`")
	flag.StringVar(&c.resultsFile, "write", "", "add or replace the rows for these runs in this CSV `file`")
	flag.Parse()
	if flag.NArg() > 0 {
		log.Fatalf("unexpected argument %q: see -help", flag.Arg(0))
	}
	if c.base.Seed == 0 {
		c.base.Seed = 1 + rand.Uint64N(999_999)
	}
	specs, err := c.plan()
	if err != nil {
		log.Fatal(err)
	}

	if c.resultsFile != "" {
		if c.commit, err = currentCommit(); err != nil {
			log.Fatal(err)
		}
	}

	log.Printf("seed %d, %d runs", c.base.Seed, len(specs))
	results, err := c.run(context.Background(), specs)
	failures := []error{err, printTable(results)}
	for _, r := range results {
		failures = append(failures, r.failure())
	}
	if err := errors.Join(failures...); err != nil {
		log.Fatal("FAIL\n", err)
	}
}

// currentCommit returns the abbreviated hash of the checkout's HEAD, followed by "-dirty" if it has changes.
func currentCommit() (string, error) {
	// The campaign runs as root, who need not own the checkout.
	cmd := exec.CommandContext(context.Background(), "git", "-c", "safe.directory=*",
		"describe", "--always", "--dirty", "--abbrev=8", "--exclude=*")
	cmd.Stderr = os.Stderr
	hash, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("-write records the commit, so run it in a Git checkout: %w", err)
	}
	return strings.TrimSpace(string(hash)), nil
}

// The program starts copies of itself with one of these roles and a JSON configuration as arguments.
const (
	roleController = "role=controller"
	roleWorker     = "role=worker"
)

// runChildRole performs this process's role and exits. It returns only if the process has no role.
func runChildRole() {
	if len(os.Args) != 3 || !strings.HasPrefix(os.Args[1], "role=") {
		return
	}
	decode := func(config any) {
		if err := json.Unmarshal([]byte(os.Args[2]), config); err != nil {
			log.Fatal(err)
		}
	}
	var err error
	switch os.Args[1] {
	case roleController:
		var s spec
		decode(&s)
		log.SetFlags(log.Ltime | log.Lmsgprefix)
		log.SetPrefix(fmt.Sprintf("%-25s", s))
		err = json.NewEncoder(os.Stdout).Encode(control(s))
	case roleWorker:
		var config worker.Config
		decode(&config)
		log.SetFlags(log.Ltime | log.Lmicroseconds)
		err = worker.Run(context.Background(), config)
	}
	if err != nil {
		log.Fatal(err)
	}
	os.Exit(0)
}
