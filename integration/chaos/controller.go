//go:build linux

package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/history"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/topology"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/worker"
)

const (
	workerCount = 3
	workerRate  = 6 // attempts per second for each worker, summed over its paced workloads
	historyFile = sandbox.LogDir + "/history.jsonl"
)

// A controller performs one run. It is the first process in the run's sandbox.
type controller struct {
	spec     spec
	started  history.Time
	rand     *rand.Rand
	topology topology.Topology
	config   topology.Config
	cluster  topology.Cluster
	workers  []*sandbox.Host
	events   history.Reader
	history  *history.History
}

// control performs a run and checks its history, even if an error cut it short.
func control(s spec) result {
	c := &controller{spec: s, started: history.Now(), rand: rand.New(rand.NewPCG(s.Seed, 0)), history: history.New()}
	r := result{Spec: s}
	if err := c.run(); err != nil {
		r.Err = err.Error()
	}
	r.Report = c.history.Check(s.TTL)
	for i, f := range c.history.Faults {
		log.Print(r.summarize(f, r.Outages[i]))
	}
	if failure := r.failure(); failure != nil && s.Logs != "" {
		if err := c.saveLogs(failure); err != nil {
			log.Print("save logs: ", err)
		}
	}
	return r
}

func (c *controller) run() (err error) {
	if err := c.setUp(); err != nil {
		return err
	}
	defer func() {
		for _, h := range c.workers {
			err = errors.Join(err, c.killWorker(h, history.Now()))
		}
	}()
	if stalled, err := c.waitForProgress(history.Now()); err != nil || len(stalled) > 0 {
		return cmp.Or(err, fmt.Errorf("no progress before the first fault: %s", strings.Join(stalled, ", ")))
	}

	schedule := c.spec.schedule(c.topology)
	for i, fault := range schedule {
		<-time.After(2*time.Second + time.Duration(c.rand.Int64N(int64(c.spec.TTL/4)))) // vary the renewal phase
		record, err := c.inject(fault)
		if err != nil {
			return fmt.Errorf("%s: %w", fault.Name, err)
		}
		stalled, err := c.waitForProgress(record.Healed)
		record.End = history.Now()
		log.Printf("%2d/%d %s (%s): healed after %.0f s, settled %.0f s later, %d holds so far",
			i+1, len(schedule), fault.Name, record.Target,
			record.Healed.Sub(record.Start).Seconds(), record.End.Sub(record.Healed).Seconds(), c.history.Holds())
		if err != nil || len(stalled) > 0 {
			return err // the checker reports stalled workloads
		}
	}
	return nil
}

func (c *controller) setUp() error {
	network, err := sandbox.Init()
	if err != nil {
		return err
	}
	network.Env = []string{"GOMAXPROCS=1"} // keeps dozens of mostly idle Go processes from spinning
	c.config = topology.Config{Network: network, TTL: c.spec.TTL, Surge: c.spec.Surge, Params: c.spec.Params}
	if c.topology, err = topology.Find(c.spec.Topology); err != nil {
		return err
	}
	if c.cluster, err = c.topology.New(c.config); err != nil {
		return err
	}
	if err := c.cluster.Repair(); err != nil {
		return err
	}
	if c.events.File, err = os.Create(historyFile); err != nil {
		return err
	}
	c.workers, err = network.AddHosts("worker", workerCount)
	for _, h := range c.workers {
		err = errors.Join(err, c.startWorker(h, c.spec.TTL))
	}
	return err
}

func (c *controller) startWorker(h *sandbox.Host, ttl time.Duration) error {
	i := slices.Index(c.workers, h)
	config, err := json.Marshal(worker.Config{
		Name: h.Name, Peer: c.workers[(i+1)%workerCount].Name,
		URL: c.cluster.URL(), TTL: ttl, Seed: c.rand.Uint64(),
		Rate: workerRate * c.spec.Load, Burst: int(float64(c.topology.Burst) * c.spec.Load), Epoch: c.started,
		Fresh: c.topology.Fresh, Keep: c.spec.TTL, History: historyFile, Dir: sandbox.Dir, NeverCancel: i == 0,
	})
	if err != nil {
		return err
	}
	// Joining on the worker's behalf makes it count as stalled even if it never connects.
	c.history.Add(history.Event{Type: history.Joined, Worker: h.Name, Name: history.ProbePrefix})
	return h.Start("worker", cmp.Or(c.spec.Worker, "/proc/1/exe"), roleWorker, string(config))
}

// killWorker kills a worker that was last known to be alive at the given time, and ends its leases in the history.
func (c *controller) killWorker(h *sandbox.Host, alive history.Time) error {
	h.Kill()
	err := c.readEvents()
	c.history.Add(history.Event{Type: history.Killed, Worker: h.Name, At: alive})
	return err
}

// inject runs one fault and returns when the servers and workers are running again.
func (c *controller) inject(fault topology.Fault) (*history.Fault, error) {
	leader, follower, err := c.cluster.Roles()
	if err != nil {
		return nil, err
	}
	h := c.workers[c.rand.IntN(workerCount)]
	record := &history.Fault{
		Name: fault.Name, Start: history.Now(),
		MaxOutage: history.DefaultTTL + history.MaxOutageAfterGrace, Unavoidable: c.topology.Unavoidable[fault.Name],
	}
	c.history.Faults = append(c.history.Faults, record)
	err = fault.Run(&topology.Injection{
		Config: c.config, Topology: c.topology, Cluster: c.cluster,
		Leader: leader, Follower: follower, Worker: h, Workers: c.workers, Record: record,
		KillWorker:  func(h *sandbox.Host) error { return c.killWorker(h, history.Now()) },
		StartWorker: c.startWorker,
		AwaitGrant:  c.awaitGrant,
	})
	record.End = history.Now()
	if err != nil {
		return nil, err
	}
	record.Healed = record.End
	if h.Killed() {
		err = errors.Join(c.killWorker(h, record.Start), c.startWorker(h, c.spec.TTL))
	}
	return record, err
}

// waitForProgress waits until every workload has had a grant or renewal after the given time. If it times out, it
// returns the stalled workloads.
func (c *controller) waitForProgress(since history.Time) (stalled []string, err error) {
	err = c.follow(since, func() bool {
		stalled = c.history.Stalled(since)
		return len(stalled) == 0
	})
	return stalled, err
}

// awaitGrant waits until a worker has acquired another free lock.
func (c *controller) awaitGrant(h *sandbox.Host) error {
	since := history.Now()
	granted := func() bool { return c.history.Probed(h.Name, since) }
	if err := c.follow(since, granted); err != nil || granted() {
		return err
	}
	return fmt.Errorf("%s acquires no locks", h.Name)
}

// follow reads the workers' events until done returns true or a timeout passes, which is not an error. The timeout
// leaves room for a pause to end and for abandoned locks to expire on a busy machine.
func (c *controller) follow(since history.Time, done func() bool) error {
	deadline := since.Add(3*c.spec.TTL + time.Minute)
	for {
		<-time.After(250 * time.Millisecond)
		if err := c.readEvents(); err != nil {
			return err
		}
		for _, h := range c.workers {
			if !h.Running("worker") {
				return fmt.Errorf("%s exited:\n%s", h.Name, h.Log())
			}
		}
		if done() || history.Now() > deadline {
			return nil
		}
	}
}

func (c *controller) readEvents() error {
	events, err := c.events.Read()
	for _, e := range events {
		c.history.Add(e)
	}
	return err
}

// saveLogs copies the history, the fault schedule and the log of every host out of the sandbox.
func (c *controller) saveLogs(failure error) error {
	now := time.Now()
	summary := fmt.Appendf(nil, "%v\n\nTime %v was %s.\n", failure, history.Now(), now.Format(time.StampMicro))
	for _, f := range c.history.Faults {
		summary = fmt.Appendln(summary, f)
	}
	dir := fmt.Sprintf("%s/%s-%v-%s", c.spec.Logs, c.spec.Topology, c.spec.TTL, now.Format("20060102-150405"))
	log.Print("saving logs in ", dir)
	return errors.Join(os.CopyFS(dir, os.DirFS(sandbox.LogDir)), os.WriteFile(dir+"/summary.txt", summary, 0o644))
}
