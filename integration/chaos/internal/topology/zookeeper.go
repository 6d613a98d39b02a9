//go:build linux

package topology

import (
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/zktest"
)

func zookeeperTopology() Topology {
	return Topology{
		Name: "zookeeper", Burst: 20, Quorum: true, New: newZooKeeper,
		Faults: slices.Concat(leaderFaults, followerFaults, workerFaults, loadFaults,
			[]Fault{restartAll, rollingRestart, loseMajority, slowCommit}),
	}
}

type zookeeper struct {
	servers

	classPath string
}

// The servers detect a silent peer after tickTime × syncLimit.
const zookeeperConfig = `
tickTime=500
syncLimit=8
initLimit=20
maxSessionTimeout=%d
dataDir=./.
clientPort=2181
preAllocSize=4096
admin.enableServer=false
`

func newZooKeeper(c Config) (Cluster, error) {
	classPath, err := zktest.ClassPath()
	if err != nil {
		return nil, err
	}
	hosts, err := c.Network.AddHosts("zookeeper", 3)
	config := fmt.Appendf(nil, zookeeperConfig, max(2*c.TTL, 40*time.Second).Milliseconds())
	for i, h := range hosts {
		config = fmt.Appendf(config, "server.%d=%s:2888:3888\n", i+1, h.IP)
	}
	for i, h := range hosts {
		err = errors.Join(err, h.WriteFile("zoo.cfg", string(config)), h.WriteFile("myid", strconv.Itoa(i+1)))
	}
	return zookeeper{hosts, classPath}, err
}

func (z zookeeper) URL() string { return "zookeeper://" + sandbox.IPs(z.servers) }

func (z zookeeper) command(h *sandbox.Host) []string {
	return java("-cp", z.classPath,
		"-Dorg.slf4j.simpleLogger.showDateTime=true", "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
		"org.apache.zookeeper.server.quorum.QuorumPeerMain", h.Dir+"/zoo.cfg")
}

func (z zookeeper) Repair() error {
	return z.start("zookeeper", z.command, func(h *sandbox.Host) error {
		return expectReply(h.IP+":2181", "srvr", "Mode: ")
	})
}

func (z zookeeper) Roles() (leader, follower *sandbox.Host, err error) {
	return z.findLeader(func(h *sandbox.Host) bool { return expectReply(h.IP+":2181", "srvr", "Mode: leader") == nil })
}

// expectReply sends a request after which the server closes the connection, and checks that the reply contains want.
func expectReply(addr, request, want string) error {
	conn, err := net.DialTimeout("tcp", addr, requestTimeout)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // the reply has been read
	_ = conn.SetDeadline(time.Now().Add(requestTimeout))
	fmt.Fprint(conn, request)
	reply, err := io.ReadAll(conn)
	if !strings.Contains(string(reply), want) {
		return errors.Join(fmt.Errorf("got %q, want %q", reply, want), err)
	}
	return nil
}
