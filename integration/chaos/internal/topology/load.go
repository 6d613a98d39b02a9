//go:build linux

package topology

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/history"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/worker"
)

// In these faults nothing fails, so no lease may be lost.
var (
	loadFaults = []Fault{
		loadFault("slow-worker", (*Injection).slowWorker),
		loadFault("flood-worker", (*Injection).floodWorker),
		loadFault("crowd", (*Injection).crowd),
	}
	slowCommit = loadFault("slow-commit", (*Injection).slowCommit)
)

const (
	floodCalls   = 1500
	crowdWaiters = 1000

	// commitTime is how long a commit takes during slowCommit, as with a synchronous replica in another region.
	commitTime = 40 * time.Millisecond
)

func loadFault(name string, run func(*Injection) error) Fault {
	return Fault{Name: name, LoadOnly: true, Run: func(in *Injection) error {
		in.Record.KeepsLocks = true
		in.Record.LoadOnly = true
		return errors.Join(run(in), in.Network.Heal())
	}}
}

// slowRoundTrip is 2 seconds at the default TTL, and the same share of any other.
func (in *Injection) slowRoundTrip() time.Duration { return in.TTL / 15 }

func (in *Injection) slowWorker() error {
	roundTrip := in.slowRoundTrip()
	in.Record.Target = fmt.Sprintf("%s, %v away", in.Worker.Name, roundTrip.Round(time.Millisecond))
	if err := in.Network.Delay(in.Worker, roundTrip); err != nil {
		return err
	}
	in.outlastTTL()
	return nil
}

// floodWorker gives one distant worker far more calls than it has connections.
func (in *Injection) floodWorker() error {
	calls := in.surgeSize(floodCalls, 1)
	in.Record.Target = fmt.Sprintf("%d calls on %s", calls, in.Worker.Name)
	if err := in.Network.Delay(in.Worker, 80*time.Millisecond); err != nil {
		return err
	}
	return in.surge(worker.Surge{Flood: calls}, in.Worker)
}

// crowd makes a long queue wait for more than a TTL and then drain.
func (in *Injection) crowd() error {
	each := in.surgeSize(crowdWaiters, len(in.Workers))
	in.Record.Target = fmt.Sprint(each*len(in.Workers), " waiters")
	return in.surge(worker.Surge{Crowd: each}, in.Workers...)
}

// slowCommit has many calls for distinct locks commit at once, which exposes anything that serializes them.
func (in *Injection) slowCommit() error {
	in.Record.Target = fmt.Sprint(commitTime, " per commit")
	flood := worker.Surge{Flood: in.surgeSize(300, len(in.Workers))}
	if c, ok := in.Cluster.(slowCommitter); ok {
		if err := c.setCommitDelay(commitTime); err != nil {
			return err
		}
		return errors.Join(in.surge(flood, in.Workers...), c.setCommitDelay(0))
	}
	// The leader of a consensus group must hear from a follower before it commits.
	for _, h := range servers(in.Cluster.Servers()).except(in.Leader) {
		if err := in.Network.Delay(h, commitTime); err != nil {
			return err
		}
	}
	return in.surge(flood, in.Workers...)
}

// surgeSize scales a number of concurrent calls by the run's surge factor and the store's capacity, and divides it
// among some workers.
func (in *Injection) surgeSize(total, workers int) int {
	total = int(float64(total) * in.Surge)
	if in.Topology.Capacity > 0 {
		total = min(total, in.Topology.Capacity)
	}
	return max(total/workers, 1)
}

// surge orders s from some workers, for as long as other faults last, and waits until every call has been served.
func (in *Injection) surge(s worker.Surge, workers ...*sandbox.Host) error {
	if err := in.orderSurge(s, workers...); err != nil {
		return err
	}
	in.outlastTTL()
	return awaitSurge(workers...)
}

func (in *Injection) orderSurge(s worker.Surge, workers ...*sandbox.Host) error {
	s.End = history.Now().Add(in.faultDuration())
	order, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return servers(workers).each(func(h *sandbox.Host) error { return h.WriteFile(worker.SurgeFile, string(order)) })
}

// awaitSurge returns when the workers have no surge left to serve.
func awaitSurge(workers ...*sandbox.Host) error {
	return retry("serve the surge", func() error {
		return servers(workers).each(func(h *sandbox.Host) error {
			if _, err := os.Stat(filepath.Join(h.Dir, worker.SurgeFile)); err == nil {
				return errors.New("calls are still waiting")
			}
			return nil
		})
	})
}
