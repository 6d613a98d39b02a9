//go:build linux

package topology

import (
	"errors"
	"slices"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/s3test"
	"github.com/holdfast-go/holdfast/store/s3lock"
)

func s3Topology() Topology {
	return Topology{
		Name: "s3", Burst: 4, Fresh: 1, Capacity: 100,
		Faults: slices.Concat(serverFaults, workerFaults, loadFaults, []Fault{restartAll}), New: newMinIO,
	}
}

// minIO is one MinIO server. The workers have only the store's policy.
type minIO struct {
	servers

	command []string
	hasUser bool
}

const (
	minIOUser   = "worker"
	minIOSecret = "worker-secret"
)

func newMinIO(c Config) (Cluster, error) {
	hosts, err := c.Network.AddHosts("minio", 1)
	if err != nil {
		return nil, err
	}
	m := &minIO{servers: hosts}
	m.command, err = s3test.Prepare(hosts[0].Dir, c.Network.Env...)
	m.command = append(m.command, "--address="+m.addr())
	return m, err
}

func (m *minIO) addr() string { return m.servers[0].IP + ":9000" }

func (m *minIO) URL() string { return s3test.URL(m.addr(), minIOUser, minIOSecret) }

func (m *minIO) Roles() (leader, follower *sandbox.Host, err error) { return m.servers[0], nil, nil }

func (m *minIO) Repair() error {
	command := func(*sandbox.Host) []string { return m.command }
	err := m.start("minio", command, func(*sandbox.Host) error { return s3test.Ready(m.addr()) })
	if err != nil || m.hasUser {
		return err
	}
	m.hasUser = true
	policy, err := s3lock.Policy(m.URL())
	return errors.Join(err, s3test.AddUser(m.addr(), minIOUser, minIOSecret, policy))
}
