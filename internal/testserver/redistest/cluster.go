package redistest

import (
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

const numSlots = 16384

// Cluster is a Redis Cluster with three shards.
type Cluster struct {
	Primaries []*Server
	Replicas  []*Server // empty, or one for each primary, in the same order
}

// StartCluster starts a Cluster, optionally with one replica per shard. The arguments are passed to every node.
func StartCluster(replicas bool, args ...string) (*Cluster, error) {
	c := &Cluster{}
	err := c.start(replicas, args)
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (c *Cluster) start(replicas bool, args []string) error {
	args = append([]string{
		"--cluster-enabled", "yes", "--cluster-config-file", "nodes.conf", "--cluster-node-timeout", "2000",
		"--repl-ping-replica-period", "1", // a replica is not advertised until it has received data
	}, args...)
	n := 3
	if replicas {
		n = 6
	}
	var all []*Server
	for i := range n {
		s, err := Start(args...)
		if err != nil {
			return err
		}
		if all = append(all, s); i < 3 {
			c.Primaries = append(c.Primaries, s)
		} else {
			c.Replicas = append(c.Replicas, s)
		}
	}
	for i, s := range c.Primaries {
		if err := s.addSlots(i*numSlots/3, (i+1)*numSlots/3); err != nil {
			return err
		}
		if _, err := s.Do("CLUSTER", "SET-CONFIG-EPOCH", strconv.Itoa(i+1)); err != nil {
			return err
		}
	}
	for _, s := range all[1:] {
		if _, err := s.Do("CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(all[0].peerPort())); err != nil {
			return err
		}
	}
	for i, s := range c.Replicas {
		id, err := c.Primaries[i].Do("CLUSTER", "MYID")
		if err != nil {
			return err
		}
		if err := testserver.WaitFor("the replica to discover its primary", func() bool {
			_, err := s.Do("CLUSTER", "REPLICATE", id)
			return err == nil
		}); err != nil {
			return err
		}
	}
	return c.waitReady()
}

// addSlots assigns the slots in the range [from, to) to s.
func (s *Server) addSlots(from, to int) error {
	command := []string{"CLUSTER", "ADDSLOTS"}
	for slot := from; slot < to; slot++ {
		command = append(command, strconv.Itoa(slot))
	}
	_, err := s.Do(command...)
	return err
}

// waitReady waits until every node knows all others and serves its slots.
func (c *Cluster) waitReady() error {
	all := slices.Concat(c.Primaries, c.Replicas)
	return testserver.WaitFor("the cluster to become ready", func() bool {
		for _, s := range all {
			info, err := s.Do("CLUSTER", "INFO")
			if err != nil || !strings.Contains(info, "cluster_state:ok") ||
				!strings.Contains(info, "cluster_known_nodes:"+strconv.Itoa(len(all))+"\r\n") {
				return false
			}
			slots, err := s.Do("CLUSTER", "SLOTS")
			for _, other := range all { // every node must serve or replicate a slot range
				if err != nil || !strings.Contains(slots+"\n", "\n"+strconv.Itoa(other.Port)+"\n") {
					return false
				}
			}
		}
		for _, s := range c.Replicas {
			if s.Info("role") != "slave" || s.Info("master_link_status") != "up" {
				return false
			}
		}
		return true
	})
}

// URL returns the store URL.
func (c *Cluster) URL() string { return "redis+cluster://" + hostList(c.Primaries) }

// Close kills all nodes and removes their data.
func (c *Cluster) Close() {
	for _, s := range slices.Concat(c.Primaries, c.Replicas) {
		s.Close()
	}
}
