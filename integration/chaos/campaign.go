//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/history"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/topology"
)

// A stage is one part of the campaign. Each topology runs once in each.
type stage struct {
	name       string
	ttl        time.Duration // the default
	surge      float64       // the default
	loadFaults bool          // inject the faults in which nothing fails, instead of the others
	overlap    bool          // accompany each fault with a second one
}

var (
	singleStage  = stage{name: "single", ttl: history.DefaultTTL, surge: 1}
	loadStage    = stage{name: "load", ttl: history.DefaultTTL, surge: 1, loadFaults: true}
	overlapStage = stage{name: "overlap", ttl: 6 * time.Second, surge: 0.2, overlap: true}
	stages       = []stage{singleStage, loadStage, overlapStage}
)

func findStage(name string) (stage, error) {
	i := slices.IndexFunc(stages, func(s stage) bool { return s.name == name })
	if i < 0 {
		return stage{}, fmt.Errorf("unknown stage %q: choose from single, load and overlap", name)
	}
	return stages[i], nil
}

// faults returns those of a topology's faults that belong to the stage, and are named unless names is empty.
func (s stage) faults(t topology.Topology, names []string) []topology.Fault {
	return slices.DeleteFunc(slices.Clone(t.Faults), func(f topology.Fault) bool {
		named := len(names) == 0 || slices.Contains(names, f.Name)
		return f.LoadOnly != s.loadFaults || !named
	})
}

// A spec describes one run: a topology, a TTL and a sequence of faults.
type spec struct {
	Topology string
	Stage    string   // empty for singleStage
	Faults   []string // empty for all of the stage's faults
	TTL      time.Duration
	Seed     uint64
	Rounds   int
	Load     float64 // multiplies the workers' request rate
	Surge    float64 // multiplies the size of floods and crowds
	Params   string  // replaces the failover parameters in the store URL, if not empty
	Worker   string  // the workers' executable; empty for this one
	Logs     string  // where to save the logs if the run fails; empty to discard them
}

func (s spec) String() string { return s.Topology + "/" + s.stage().name }

func (s spec) stage() stage {
	found, err := findStage(s.Stage)
	if err != nil {
		return singleStage // plan rejects every unknown name but the empty one
	}
	return found
}

// flags returns the command-line flags that repeat the run.
func (s spec) flags() string {
	flags := fmt.Sprintf("-topologies %s -stages %s -ttl %v -seed %d -rounds %d -load %v -surge %v",
		s.Topology, s.stage().name, s.TTL, s.Seed, s.Rounds, s.Load, s.Surge)
	if len(s.Faults) > 0 {
		flags += " -faults " + strings.Join(s.Faults, ",")
	}
	if s.Params != "" {
		flags += " -params '" + s.Params + "'"
	}
	return flags
}

// schedule returns the faults to inject. Each round has every selected fault once, in an order that the seed decides.
func (s spec) schedule(t topology.Topology) []topology.Fault {
	round := s.stage().faults(t, s.Faults)
	random := rand.New(rand.NewPCG(s.Seed, uint64(crc32.ChecksumIEEE([]byte(s.String())))))
	var schedule []topology.Fault
	for range s.Rounds {
		random.Shuffle(len(round), func(i, j int) { round[i], round[j] = round[j], round[i] })
		schedule = append(schedule, round...)
	}
	if s.stage().overlap {
		for i, f := range schedule {
			schedule[i] = f.Overlapping(random)
		}
	}
	return schedule
}

// run performs the run in a new sandbox and writes its progress to the given writer.
func (s spec) run(ctx context.Context, progress io.Writer) result {
	r := result{Spec: s}
	if t, err := topology.Find(s.Topology); err == nil && t.Build != nil {
		if err := t.Build(); err != nil {
			return result{Spec: s, Err: err.Error()}
		}
	}
	config, err := json.Marshal(s)
	if err != nil {
		return result{Spec: s, Err: err.Error()}
	}
	cmd := sandbox.Command(ctx, roleController, string(config))
	cmd.Stderr = progress
	output, err := cmd.Output()
	if errors.Is(err, os.ErrPermission) {
		r.Err = fmt.Sprintf("create a sandbox: %v (fault tests must run as root)", err)
	} else if err := cmp.Or(err, json.Unmarshal(output, &r)); err != nil {
		r.Err = fmt.Sprint("controller: ", err)
	}
	return r
}

// A campaign is a set of runs, as selected on the command line.
type campaign struct {
	topologies, stages, faults string // comma-separated lists
	cores                      float64
	resultsFile                string // the CSV file to update, if any
	commit                     string // the commit to record in that file
	base                       spec   // the settings common to all runs; a zero TTL or Surge is the stage's
}

// plan validates the campaign and returns its runs. It omits those that would have none of the selected faults.
func (c *campaign) plan() ([]spec, error) {
	if c.cores <= 0 || c.base.Rounds < 1 || c.base.Load <= 0 || c.base.Surge < 0 {
		return nil, errors.New("-cores, -rounds, -load and -surge must be positive")
	}
	if c.base.TTL != 0 && c.base.TTL < 2*time.Second {
		return nil, fmt.Errorf("invalid -ttl %v: expected at least 2s", c.base.TTL)
	}
	topologies, err := c.selectTopologies()
	if err != nil {
		return nil, err
	}
	s := c.base
	if s.Worker != "" {
		if s.Worker, err = filepath.Abs(s.Worker); err != nil {
			return nil, err
		}
	}
	var specs []spec
	for _, name := range splitList(c.stages) {
		stage, err := findStage(name)
		if err != nil {
			return nil, err
		}
		s.Stage = name
		s.TTL = cmp.Or(c.base.TTL, stage.ttl)
		s.Surge = cmp.Or(c.base.Surge, stage.surge)
		for _, t := range topologies {
			s.Topology = t.Name
			s.Faults = slices.DeleteFunc(splitList(c.faults), func(name string) bool {
				return len(stage.faults(t, []string{name})) == 0
			})
			if len(stage.faults(t, splitList(c.faults))) > 0 {
				specs = append(specs, s)
			}
		}
	}
	return specs, nil
}

// selectTopologies returns the selected topologies after checking that each selected fault applies to at least one.
func (c *campaign) selectTopologies() ([]topology.Topology, error) {
	var topologies []topology.Topology
	for _, name := range splitList(c.topologies) {
		t, err := topology.Find(name)
		if err != nil {
			return nil, err
		}
		topologies = append(topologies, t)
	}
	if len(topologies) == 0 {
		topologies = topology.All()
	}
	known := faultNames(topologies...)
	for _, name := range splitList(c.faults) {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("unknown fault %q: these topologies have %s", name, strings.Join(known, ", "))
		}
	}
	return topologies, nil
}

// run performs the runs concurrently and returns their results in the same order. It saves each result at once, so
// that an interrupted campaign keeps them.
func (c *campaign) run(ctx context.Context, specs []spec) ([]result, error) {
	results := make([]result, len(specs))
	cpu := newCPUBudget(c.cores)
	var (
		group    errgroup.Group
		mu       sync.Mutex // guards finished and the results file
		finished int
	)
	for i, s := range specs {
		release := cpu.admit(s.stage().cpuDemand(s.Topology))
		group.Go(func() error {
			results[i] = s.run(ctx, os.Stderr)
			results[i].Commit = c.commit
			release()

			mu.Lock()
			defer mu.Unlock()
			finished++
			log.Printf("%-25s%s (%d of %d runs finished)", s, results[i].verdict(), finished, len(specs))
			if c.resultsFile == "" {
				return nil
			}
			return saveResult(c.resultsFile, results[i])
		})
		<-time.After(3 * time.Second) // servers need much more CPU to start than to run
	}
	return results, group.Wait()
}

// A cpuBudget admits runs until they would keep most of some cores busy. A limit on the number of runs is not enough:
// the kernel gives every sandbox the same share, and the servers that need more than that stop responding in time.
type cpuBudget struct {
	total int64 // in percent of a core
	free  *semaphore.Weighted
}

func newCPUBudget(cores float64) cpuBudget {
	total := int64(90 * cores)
	return cpuBudget{total: total, free: semaphore.NewWeighted(total)}
}

// admit waits until there is room for some percent of a core, and reserves it until release is called.
func (b cpuBudget) admit(percent int64) (release func()) {
	share := min(percent, b.total)
	_ = b.free.Acquire(context.Background(), share) // it fails only if the context is done
	return func() { b.free.Release(share) }
}

// cpuDemand allows for the stage's waiters, floods and crowds, on top of what a topology needs.
func (s stage) cpuDemand(name string) int64 {
	demand := cpuDemand(name)
	switch {
	case s.loadFaults && (name == "mongodb" || name == "daemon-cluster"):
		return 180 // each refresh of a waiter is a write on three servers
	case s.loadFaults:
		return max(2*demand, 60)
	case s.overlap && (name == "mongodb" || name == "daemon-sentinel"):
		return 2 * demand
	case name == "mysql-lease" || name == "mariadb-lease":
		return 50 // their waiters poll, and there are more of them with a longer TTL
	}
	return demand
}

// cpuDemand returns about how many percent of a core a topology needs, including the restarts of its servers.
func cpuDemand(name string) int64 {
	switch name {
	case "kubernetes":
		return 180
	case "daemon-cluster":
		return 60
	case "daemon-sentinel", "hazelcast", "mongodb", "redis-cluster", "s3", "sentinel", "zookeeper":
		return 45
	case "daemon-postgres", "daemon-redis", "etcd", "redis", "redlock":
		return 30
	default:
		return 20
	}
}

func faultNames(topologies ...topology.Topology) []string {
	var names []string
	for _, t := range topologies {
		for _, f := range t.Faults {
			names = append(names, f.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}
