//go:build linux

package topology

import (
	"errors"
	"syscall"
	"time"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/history"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
)

// Fault is a failure that can be injected into a cluster.
type Fault struct {
	Name     string
	LoadOnly bool // nothing fails; the store is only slow, distant or busy

	// Run injects the fault, fills in the injection's Record, and returns when the network and the servers are healthy
	// again. It does not restart a killed worker.
	Run func(*Injection) error
}

// Injection is one occurrence of a fault.
type Injection struct {
	Config

	Topology         Topology
	Cluster          Cluster
	Leader, Follower *sandbox.Host // from Cluster.Roles
	Worker           *sandbox.Host // the worker to use if the fault involves one
	Workers          []*sandbox.Host
	Record           *history.Fault

	// KillWorker and StartWorker replace a worker's process in the middle of a fault. The new one uses the given TTL.
	KillWorker  func(*sandbox.Host) error
	StartWorker func(h *sandbox.Host, ttl time.Duration) error

	// AwaitGrant waits until a worker has acquired another free lock.
	AwaitGrant func(*sandbox.Host) error
}

var (
	killLeader    = leaderFault("kill-leader", (*Injection).kill)
	pauseLeader   = leaderFault("pause-leader", (*Injection).pause)
	cutLeader     = leaderFault("cut-leader", (*Injection).cut)
	muteLeader    = leaderFault("mute-leader", (*Injection).mute)
	isolateLeader = leaderFault("isolate-leader", (*Injection).isolate)
	splitLeader   = leaderFault("split-leader", (*Injection).split)

	killFollower    = followerFault("kill-follower", (*Injection).kill)
	pauseFollower   = followerFault("pause-follower", (*Injection).pause)
	cutFollower     = followerFault("cut-follower", (*Injection).cut)
	isolateFollower = followerFault("isolate-follower", (*Injection).isolate)

	switchover     = Fault{Name: "switchover", Run: (*Injection).switchover}
	restartAll     = Fault{Name: "restart-all", Run: (*Injection).restartAll}
	loseMajority   = Fault{Name: "lose-majority", Run: (*Injection).loseMajority}
	rollingRestart = Fault{Name: "rolling-restart", Run: (*Injection).rollingRestart}

	serverFaults   = []Fault{killLeader, pauseLeader, cutLeader, muteLeader} // for servers without peers
	leaderFaults   = []Fault{killLeader, pauseLeader, cutLeader, muteLeader, isolateLeader, splitLeader}
	followerFaults = []Fault{killFollower, pauseFollower, cutFollower, isolateFollower}
	workerFaults   = []Fault{
		workerFault("kill-worker", (*Injection).kill),
		workerFault("pause-worker", (*Injection).pause),
		workerFault("cut-worker", (*Injection).cut),
		workerFault("deafen-worker", (*Injection).deafen),
	}
)

// An action disrupts one host.
type action func(*Injection, *sandbox.Host) error

func leaderFault(name string, disrupt action) Fault {
	return Fault{Name: name, Run: func(in *Injection) error {
		p, replicated := in.Cluster.(promoter)
		in.Record.Target = in.Leader.Name
		in.Record.Minority = in.Topology.Quorum
		in.Record.KeepsLocks = in.Topology.Quorum || replicated
		if err := disrupt(in, in.Leader); err != nil {
			return err
		}
		if replicated {
			if err := p.promote(in.Leader); err != nil {
				return err
			}
			in.Record.Promoted = history.Now()
		}
		in.outlastTTL()
		if f, ok := in.Cluster.(fencer); ok {
			f.fence(in.Leader)
		}
		return in.heal()
	}}
}

func followerFault(name string, disrupt action) Fault {
	return Fault{Name: name, Run: func(in *Injection) error {
		in.Record.Target = in.Follower.Name
		in.Record.KeepsLocks = true
		_, replicated := in.Cluster.(promoter)
		in.Record.Minority = in.Topology.Quorum || replicated
		if err := disrupt(in, in.Follower); err != nil {
			return err
		}
		in.outlastTTL()
		return in.heal()
	}}
}

func workerFault(name string, disrupt action) Fault {
	return Fault{Name: name, Run: func(in *Injection) error {
		in.Record.Target = in.Worker.Name
		in.Record.KeepsLocks = true
		in.recordDisabled(in.Worker)
		if err := disrupt(in, in.Worker); err != nil {
			return err
		}
		in.outlastTTL()
		return in.Network.Heal()
	}}
}

// faultDuration is long enough for a lock that is not renewed to expire, even in ZooKeeper, whose sessions last 4/3 of
// the TTL.
func (in *Injection) faultDuration() time.Duration { return in.TTL*4/3 + time.Second }

func (in *Injection) outlastTTL() { <-time.After(in.faultDuration()) }

func (in *Injection) heal() error { return errors.Join(in.Network.Heal(), in.Cluster.Repair()) }

// recordDisabled notes that a worker cannot be expected to keep its locks or to make progress.
func (in *Injection) recordDisabled(h *sandbox.Host) {
	in.Record.Workers = append(in.Record.Workers, h.Name)
}

func (in *Injection) everyoneBut(hosts ...*sandbox.Host) servers {
	return servers(in.Network.Hosts()).except(hosts...)
}

func (in *Injection) kill(h *sandbox.Host) error {
	h.Kill()
	return nil
}

func (in *Injection) pause(h *sandbox.Host) error {
	h.Pause()
	return nil
}

// cut disconnects h from every other host.
func (in *Injection) cut(h *sandbox.Host) error {
	return in.Network.Partition(servers{h}, in.everyoneBut(h))
}

// mute drops the packets that h sends, so that a server executes requests whose responses never arrive.
func (in *Injection) mute(h *sandbox.Host) error {
	return in.Network.Drop(servers{h}, in.everyoneBut(h))
}

// deafen drops the packets sent to h.
func (in *Injection) deafen(h *sandbox.Host) error {
	return in.Network.Drop(in.everyoneBut(h), servers{h})
}

// isolate disconnects h from the other servers. Workers can still reach it.
func (in *Injection) isolate(h *sandbox.Host) error {
	return in.separateFromPeers(h, servers{h}, servers(in.Cluster.Servers()).except(h))
}

// split puts h and one worker on the minority side of a partition.
func (in *Injection) split(h *sandbox.Host) error {
	in.recordDisabled(in.Worker)
	in.Record.Target += " with " + in.Worker.Name
	return in.separateFromPeers(h, servers{h, in.Worker}, in.everyoneBut(h, in.Worker))
}

// separateFromPeers creates a partition in which h still has clients. A primary that needs fencing gets time to accept
// writes that its replica will never see, and is shut down before that replica is promoted.
func (in *Injection) separateFromPeers(h *sandbox.Host, a, b servers) error {
	err := in.Network.Partition(a, b)
	if f, ok := in.Cluster.(fencer); ok && h == in.Leader {
		<-time.After(2 * time.Second)
		f.fence(h)
	}
	return err
}

func (in *Injection) switchover() error {
	s, ok := in.Cluster.(switcher)
	if !ok {
		return errors.New("the cluster does not support a switchover")
	}
	in.Record.Target, in.Record.Minority, in.Record.KeepsLocks = in.Leader.Name, in.Topology.Quorum, true
	if err := s.switchover(in.Leader, in.Follower); err != nil {
		return err
	}
	if _, replicated := in.Cluster.(promoter); replicated {
		in.Record.Promoted = history.Now()
	}
	in.outlastTTL()
	return in.Cluster.Repair()
}

// restartAll crashes all servers and restarts them immediately, while their clients' leases are still valid.
func (in *Injection) restartAll() error {
	in.Record.Target = "all servers"
	for _, h := range in.Cluster.Servers() {
		h.Kill()
	}
	return in.Cluster.Repair()
}

// loseMajority cuts off a follower, pauses the leader a third of a TTL later, and lets both return at once.
func (in *Injection) loseMajority() error {
	in.Record.Target = in.Follower.Name + " and " + in.Leader.Name
	if err := in.cut(in.Follower); err != nil {
		return err
	}
	<-time.After(in.TTL / 3)
	in.Leader.Pause()
	in.outlastTTL()
	return in.heal()
}

// rollingRestart shuts down and restarts one server at a time, as an upgrade does.
func (in *Injection) rollingRestart() error {
	in.Record.Target, in.Record.Minority, in.Record.KeepsLocks = "each server", in.Topology.Quorum, true
	return servers(in.Cluster.Servers()).each(func(h *sandbox.Host) error {
		if err := errors.Join(h.Stop(syscall.SIGTERM), in.Cluster.Repair()); err != nil {
			return err
		}
		<-time.After(in.TTL / 6)
		_, _, err := in.Cluster.Roles() // on Redlock, this waits for the member's pause to end, as an operator must
		return err
	})
}

// unavoidable builds a value for [Topology.Unavoidable].
type unavoidable map[string][]history.Kind

func (u unavoidable) add(kinds []history.Kind, faults ...Fault) unavoidable {
	for _, f := range faults {
		u[f.Name] = append(u[f.Name], kinds...)
	}
	return u
}
