//go:build linux

package topology

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
)

// The open-source edition keeps the CP Subsystem only in memory, so there is no restart-all fault. Quorum is not set
// because the availability targets do not cover Hazelcast.
func hazelcastTopology() Topology {
	return Topology{
		Name: "hazelcast", Burst: 8, New: newHazelcast,
		Faults: slices.Concat(leaderFaults, followerFaults, workerFaults, loadFaults, []Fault{slowCommit}),
	}
}

type hazelcast struct {
	servers

	ids map[*sandbox.Host]string // the CP member that each host ran at the last repair
}

const hazelcastConfig = `
hazelcast:
  cluster-name: locks
  properties:
    hazelcast.phone.home.enabled: false
    hazelcast.wait.seconds.before.join: 0
    hazelcast.merge.first.run.delay.seconds: 5
    hazelcast.merge.next.run.delay.seconds: 5
    hazelcast.partition.count: 11
    hazelcast.event.thread.count: 1
    hazelcast.io.thread.count: 1
    hazelcast.io.output.thread.count: 32
    hazelcast.heartbeat.interval.seconds: 1
    hazelcast.max.no.heartbeat.seconds: 5
    hazelcast.raft.leadership.rebalance.period: 36000
  network:
    port: {port: 5701, auto-increment: false}
    rest-api: {enabled: true, endpoint-groups: {CP: {enabled: true}}}
    join:
      auto-detection: {enabled: false}
      tcp-ip: {enabled: true, member-list: [%s]}
  cp-subsystem:
    cp-member-count: 3
    session-time-to-live-seconds: %.0f
    session-heartbeat-interval-seconds: 1
    raft-algorithm: {leader-election-timeout-in-millis: 500, leader-heartbeat-period-in-millis: 1000}
`

func newHazelcast(c Config) (Cluster, error) {
	hosts, err := c.Network.AddHosts("hazelcast", 3)
	config := fmt.Sprintf(hazelcastConfig, sandbox.IPs(hosts), math.Ceil(c.TTL.Seconds()))
	for _, h := range hosts {
		err = errors.Join(err, h.WriteFile("hazelcast.yaml", config))
	}
	return hazelcast{hosts, map[*sandbox.Host]string{}}, err
}

func (z hazelcast) URL() string { return "hazelcast://" + sandbox.IPs(z.servers) + "/locks" }

func (z hazelcast) command(*sandbox.Host) []string {
	return java("-cp", sandbox.Tools+"/hazelcast-5.4.0.jar", "com.hazelcast.core.server.HazelcastMemberStarter")
}

func (z hazelcast) Repair() error { return z.start("hazelcast", z.command, z.join) }

// join checks that h is a CP member. A restarted member has lost its identity, so join does what an operator would: it
// removes the old member and promotes the new one.
func (z hazelcast) join(h *sandbox.Host) error {
	const credentials = "locks&"
	url := "http://" + h.IP + ":5701/hazelcast/rest/cp-subsystem/members"
	body, err := httpCall(http.MethodGet, url+"/local", "")
	if err != nil {
		if old := z.ids[h]; old != "" {
			_, removeErr := httpCall(http.MethodPost, url+"/"+old+"/remove", credentials)
			_, promoteErr := httpCall(http.MethodPost, url, credentials)
			return errors.Join(err, removeErr, promoteErr)
		}
		return err
	}
	var member struct{ UUID string }
	if err := json.Unmarshal(body, &member); err != nil {
		return err
	}
	z.ids[h] = member.UUID
	_, err = httpCall(http.MethodGet, url, "") // needs a working metadata group
	return err
}

// Roles finds the leader of the default CP group, which members report only in their logs.
func (z hazelcast) Roles() (leader, follower *sandbox.Host, err error) {
	return z.findLeader(func(h *sandbox.Host) bool {
		log := h.Log()
		latest := strings.LastIndex(log, "{groupId: default(")
		members, _, _ := strings.Cut(log[latest+1:], "\n]")
		return latest >= 0 && strings.Contains(members, "LEADER this")
	})
}
