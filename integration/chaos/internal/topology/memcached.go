//go:build linux

package topology

import (
	"slices"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
)

func memcachedTopology() Topology {
	return Topology{
		Name: "memcached", Burst: 30, Fresh: 1,
		Faults: slices.Concat(serverFaults, workerFaults, loadFaults,
			[]Fault{restartEmpty, restartUnwitnessed, restartMixedTTLs, restartLate}),
		New: func(c Config) (Cluster, error) {
			hosts, err := c.Network.AddHosts("memcached", 1)
			return memcached{hosts, c.Params}, err
		},
	}
}

type memcached struct {
	servers

	params string
}

func (m memcached) URL() string { return withParams("memcached://"+m.servers[0].IP, m.params) }

func (m memcached) Roles() (leader, follower *sandbox.Host, err error) { return m.servers[0], nil, nil }

func (m memcached) Repair() error {
	command := func(*sandbox.Host) []string { return []string{"memcached", "--user=root", "--threads=1", "-M"} }
	return m.start("memcached", command, func(h *sandbox.Host) error {
		return expectReply(h.IP+":11211", "version\r\nquit\r\n", "VERSION")
	})
}
