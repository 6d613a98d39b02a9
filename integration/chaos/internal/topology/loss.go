//go:build linux

package topology

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/history"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
)

// In these faults the store forgets writes that its servers had applied. One worker is also cut off as the writes are
// lost. It cannot find out, so it trusts its leases until their deadlines while the other workers try to take them.
var (
	lagThenKillLeader   = lossFault("lag-then-kill-leader", (*Injection).lagThenKillLeader)
	promoteStaleReplica = lossFault("promote-stale-replica", (*Injection).promoteStaleReplica)
	doubleFailover      = lossFault("double-failover", (*Injection).doubleFailover)
	failoverFaults      = []Fault{lagThenKillLeader, promoteStaleReplica, doubleFailover}

	restartEmpty       = lossFault("restart-empty", (*Injection).restartEmpty)
	restartStale       = lossFault("restart-stale", (*Injection).restartStale)
	restartLeaderEmpty = lossFault("restart-leader-empty", (*Injection).restartLeaderEmpty)
	restartUnwitnessed = lossFault("restart-unwitnessed", (*Injection).restartUnwitnessed)
	wipeBareMajority   = lossFault("wipe-bare-majority", (*Injection).wipeBareMajority)
	crashBackend       = lossFault("crash-backend", (*Injection).crashBackend)

	// In these, the clients differ in their TTLs, in what they know of the store, or in when they can reach it.
	restartMixedTTLs    = withMixedTTLs("restart-mixed-ttls", restartEmpty)
	failoverMixedTTLs   = withMixedTTLs("failover-mixed-ttls", promoteStaleReplica)
	failoverUnwitnessed = lossFault("failover-unwitnessed", (*Injection).failoverUnwitnessed)
	restartLate         = lossFault("restart-late", (*Injection).restartLate)
	flapLeader          = lossFault("flap-leader", (*Injection).flapLeader)
)

const (
	// lagTime is how long writes are neither replicated nor persisted before a crash.
	lagTime = 3 * time.Second

	// staleTime is long enough for a Redis primary to stop waiting for a replica and to grant locks without it.
	staleTime = 12 * time.Second

	// lateTime is how long a restarted server is out of reach, and headStart how much sooner new clients reach it than
	// the holder does.
	lateTime  = 3 * time.Second
	headStart = 700 * time.Millisecond
)

// A wiper is a cluster whose servers can lose locks that would normally survive a restart.
type wiper interface {
	// wipe deletes the data of a server that is not running.
	wipe(*sandbox.Host) error

	// stopPersisting makes a running server keep further writes only in memory, until it restarts.
	stopPersisting(*sandbox.Host) error
}

// A chooser is a promoter with more than one replica.
type chooser interface {
	// prefer makes the next failover promote the given replica, however far behind it is. Nil ends the preference.
	prefer(replica *sandbox.Host) error
}

func lossFault(name string, lose func(*Injection) error) Fault {
	return Fault{Name: name, Run: func(in *Injection) error {
		in.Record.Target = in.Leader.Name
		in.recordDisabled(in.Worker)
		if err := lose(in); err != nil {
			return err
		}
		in.Record.Target += ", with " + in.Worker.Name + " cut off"
		in.outlastTTL()
		if err := in.heal(); err != nil {
			return err
		}
		return in.prefer(nil)
	}}
}

// withMixedTTLs gives the witnesses of a loss a third of the TTL of the worker that is cut off.
func withMixedTTLs(name string, loss Fault) Fault {
	return Fault{Name: name, Run: func(in *Injection) error {
		if err := errors.Join(in.killWitnesses(), in.startWitnesses(in.TTL/3)); err != nil {
			return err
		}
		// A client can witness a loss only on a server, or a shard, from which it has had a lock.
		for _, h := range in.witnesses() {
			if slices.Contains(in.Record.Workers, h.Name) {
				continue // an overlapping fault has disabled it
			}
			if err := in.AwaitGrant(h); err != nil {
				return err
			}
		}
		<-time.After(lagTime)
		if err := loss.Run(in); err != nil {
			return err
		}
		return errors.Join(in.killWitnesses(), in.startWitnesses(in.TTL))
	}}
}

// witnesses returns the workers that can still reach the store after a loss.
func (in *Injection) witnesses() servers { return servers(in.Workers).except(in.Worker) }

func (in *Injection) killWitnesses() error { return in.witnesses().each(in.KillWorker) }

func (in *Injection) startWitnesses(ttl time.Duration) error {
	return in.witnesses().each(func(h *sandbox.Host) error { return in.StartWorker(h, ttl) })
}

func (in *Injection) lagThenKillLeader() error {
	in.Record.KeepsLocks = true
	return in.failOver(in.peers(), lagTime)
}

// promoteStaleReplica leaves any other replica connected, so that the primary can keep granting locks.
func (in *Injection) promoteStaleReplica() error {
	return in.failOver(servers{in.Follower}, staleTime)
}

// doubleFailover fails back as soon as the old primary has rejoined as a replica.
func (in *Injection) doubleFailover() error {
	if err := in.failOver(in.peers(), lagTime); err != nil {
		return err
	}
	if err := errors.Join(in.Network.Heal(), in.cut(in.Worker), in.Cluster.Repair()); err != nil {
		return err
	}
	in.Leader, in.Follower = in.Follower, in.Leader
	in.Record.Target += ", then " + in.Leader.Name
	return in.failOver(in.peers(), lagTime)
}

// failoverUnwitnessed replaces the other workers, so that no client of the new primary knows of the old one.
func (in *Injection) failoverUnwitnessed() error {
	if err := in.killWitnesses(); err != nil {
		return err
	}
	if err := in.failOver(in.peers(), lagTime); err != nil {
		return err
	}
	return in.startWitnesses(in.TTL)
}

// flapLeader fails over from a primary that is only out of reach, and back to it before it has been demoted. It has
// neither restarted nor been a replica, so only its clients know that it lacks the locks that were granted meanwhile.
func (in *Injection) flapLeader() error {
	p, ok := in.Cluster.(promoter)
	if !ok {
		return errors.New("the cluster has no replicas to promote")
	}
	leader := servers{in.Leader}
	others := in.everyoneBut(in.Leader)
	if err := errors.Join(in.prefer(in.Follower), in.Network.Refuse(others, leader)); err != nil {
		return err
	}
	if err := p.promote(in.Leader); err != nil {
		return err
	}
	in.outlastTTL() // a lease that the old primary still has would hide the loss
	if err := in.AwaitGrant(in.Worker); err != nil {
		return err
	}
	<-time.After(lagTime)

	in.Record.Target += ", then " + in.Follower.Name
	if err := errors.Join(in.prefer(in.Leader), in.crash(in.Follower), in.Network.Admit(others, leader)); err != nil {
		return err
	}
	return p.promote(in.Follower)
}

// failOver withholds the leader's writes from some servers for a time, kills it, and has the follower promoted.
func (in *Injection) failOver(lagging servers, lag time.Duration) error {
	p, ok := in.Cluster.(promoter)
	if !ok {
		return errors.New("the cluster has no replicas to promote")
	}
	if err := errors.Join(in.prefer(in.Follower), in.Network.Partition(servers{in.Leader}, lagging)); err != nil {
		return err
	}
	<-time.After(lag)
	if err := in.crash(in.Leader); err != nil {
		return err
	}
	if err := p.promote(in.Leader); err != nil {
		return err
	}
	in.Record.Promoted = history.Now()
	return nil
}

func (in *Injection) prefer(replica *sandbox.Host) error {
	if c, ok := in.Cluster.(chooser); ok {
		return c.prefer(replica)
	}
	return nil
}

func (in *Injection) peers() servers { return servers(in.Cluster.Servers()).except(in.Leader) }

// crash cuts off the worker and kills some servers.
func (in *Injection) crash(hosts ...*sandbox.Host) error {
	if err := in.cut(in.Worker); err != nil {
		return err
	}
	for _, h := range hosts {
		h.Kill()
	}
	return nil
}

// wipe crashes some servers and restarts them without their locks.
func (in *Injection) wipe(hosts ...*sandbox.Host) error {
	if err := in.crash(hosts...); err != nil {
		return err
	}
	return in.restartWiped(hosts)
}

// restartWiped restarts some servers that have crashed, without their locks.
func (in *Injection) restartWiped(hosts servers) error {
	// Other stores keep their locks in memory or in sessions, so the crash was enough.
	if w, ok := in.Cluster.(wiper); ok {
		if err := hosts.each(w.wipe); err != nil {
			return err
		}
	}
	return in.Cluster.Repair()
}

func (in *Injection) restartEmpty() error {
	in.Record.Target = "all servers"
	return in.wipe(in.Cluster.Servers()...)
}

// restartLeaderEmpty brings the primary back before a failover can begin, so that its replicas copy the empty data set.
func (in *Injection) restartLeaderEmpty() error { return in.wipe(in.Leader) }

// restartStale is a restart from a snapshot that is a few seconds old.
func (in *Injection) restartStale() error {
	w, ok := in.Cluster.(wiper)
	if !ok {
		return errors.New("the cluster cannot stop persisting its writes")
	}
	in.Record.Target = "all servers"
	all := servers(in.Cluster.Servers())
	if err := all.each(w.stopPersisting); err != nil {
		return err
	}
	<-time.After(lagTime)
	if err := in.crash(all...); err != nil {
		return err
	}
	return in.Cluster.Repair()
}

// restartUnwitnessed also replaces the other workers, so that no client that reaches the store knows of its past.
func (in *Injection) restartUnwitnessed() error {
	if err := in.killWitnesses(); err != nil {
		return err
	}
	if err := in.restartEmpty(); err != nil {
		return err
	}
	return in.startWitnesses(in.TTL)
}

// restartLate is a restart behind a readiness probe. No client reaches the empty servers for a while, and then new
// processes get there just ahead of the only worker that knows what was lost.
func (in *Injection) restartLate() error {
	in.Record.Target = "all servers"
	all := servers(in.Cluster.Servers())
	holder := servers{in.Worker}
	if err := in.killWitnesses(); err != nil {
		return err
	}
	for _, h := range all {
		h.Kill()
	}
	if err := errors.Join(in.Network.Refuse(holder, all), in.restartWiped(all)); err != nil {
		return err
	}
	<-time.After(lateTime)
	if err := in.startWitnesses(in.TTL); err != nil {
		return err
	}
	<-time.After(headStart)
	return in.Network.Admit(holder, all)
}

// wipeBareMajority is the known weakness of Redlock. Locks are granted while one member of three is unreachable. That
// member returns as another restarts empty, and the two form a majority that has never heard of those locks.
func (in *Injection) wipeBareMajority() error {
	if err := in.cut(in.Follower); err != nil {
		return err
	}
	<-time.After(lagTime)
	in.Leader.Kill()
	if err := in.Network.Heal(); err != nil {
		return err
	}
	return in.wipe(in.Leader)
}

// crashBackend kills one PostgreSQL backend. The postmaster then ends every session and recovers, but keeps running.
func (in *Injection) crashBackend() error {
	p, ok := in.Cluster.(*postgres)
	if !ok {
		return fmt.Errorf("%T has no backends", in.Cluster)
	}
	if err := in.cut(in.Worker); err != nil {
		return err
	}
	return p.crashBackend()
}
