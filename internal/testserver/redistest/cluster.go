package redistest

import (
	"strconv"
	"strings"
	"sync"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// slots is how many a cluster has.
const slots = 16384

// Cluster is three masters that share the slots, each with a replica if asked.
type Cluster struct {
	Masters  []*Server
	Replicas []*Server // the i-th of the i-th master
}

// StartCluster starts a cluster. args are for each server.
func StartCluster(v Version, replicas bool, args ...string) (*Cluster, error) {
	c := &Cluster{}
	err := c.start(v, replicas, args)
	if err != nil {
		c.Remove()
		return nil, err
	}
	return c, nil
}

func (c *Cluster) start(v Version, replicas bool, args []string) error {
	own := append([]string{
		"--cluster-enabled", "yes", "--cluster-config-file", "nodes.conf", "--cluster-node-timeout", "2000",
		"--repl-diskless-sync-delay", "0",
	}, args...)
	n := 3
	if replicas {
		n = 6
	}
	var all []*Server
	for i := range n {
		s, err := Start(v, own...)
		if err != nil {
			return err
		}
		if all = append(all, s); i < 3 {
			c.Masters = append(c.Masters, s)
		} else {
			c.Replicas = append(c.Replicas, s)
		}
	}
	for i, s := range c.Masters {
		if err := s.own(i*slots/3, (i+1)*slots/3); err != nil {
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
		id, err := c.Masters[i].Do("CLUSTER", "MYID")
		if err != nil {
			return err
		}
		if err := testserver.WaitFor("a replica", func() bool {
			_, err := s.Do("CLUSTER", "REPLICATE", id)
			return err == nil
		}); err != nil {
			return err
		}
	}
	return c.Settled()
}

// own takes the slots from from to below to.
func (s *Server) own(from, to int) error {
	words := []string{"CLUSTER", "ADDSLOTS"}
	for slot := from; slot < to; slot++ {
		words = append(words, strconv.Itoa(slot))
	}
	_, err := s.Do(words...)
	return err
}

// Settled waits until every node knows all others and serves its slots.
func (c *Cluster) Settled() error {
	all := append(append([]*Server{}, c.Masters...), c.Replicas...)
	return testserver.WaitFor("a cluster that serves", func() bool {
		for _, s := range all {
			info, err := s.Do("CLUSTER", "INFO")
			if err != nil || !strings.Contains(info, "cluster_state:ok") ||
				!strings.Contains(info, "cluster_known_nodes:"+strconv.Itoa(len(all))+"\r\n") {
				return false
			}
			slots, err := s.Do("CLUSTER", "SLOTS")
			for _, other := range all { // none is missing, none a master without slots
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

// URL opens it.
func (c *Cluster) URL() string {
	return "redis+cluster://" + addrs(c.Masters)
}

// Remove ends all and removes their folders.
func (c *Cluster) Remove() {
	var wg sync.WaitGroup
	for _, s := range append(append([]*Server{}, c.Masters...), c.Replicas...) {
		wg.Go(s.Remove)
	}
	wg.Wait()
}
