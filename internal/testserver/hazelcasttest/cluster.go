// Package hazelcasttest runs Hazelcast members for tests and benchmarks. To use another installed version, set
// HOLDFAST_TEST_HAZELCAST to its name, such as "hazelcast-5.3.8.jar".
package hazelcasttest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// group installs the server.
const group testserver.Group = "hazelcast"

// defaultVersion is the last version whose open-source edition includes the CP Subsystem.
const defaultVersion = "hazelcast-5.4.0.jar"

var properties = []string{
	// Stay on the loopback interface.
	"-Dhazelcast.socket.bind.any=false",
	"-Dhazelcast.phone.home.enabled=false",

	// Start quickly and use few resources.
	"-Dhazelcast.wait.seconds.before.join=0",
	"-Dhazelcast.config.schema.validation.enabled=false",
	"-Dhazelcast.metrics.enabled=false",
	"-Dhazelcast.health.monitoring.level=OFF",
	"-Dhazelcast.partition.count=11",
	"-Dhazelcast.operation.thread.count=2",
	"-Dhazelcast.operation.generic.thread.count=2",
	"-Dhazelcast.event.thread.count=1",
	"-Dhazelcast.io.thread.count=1",

	// Keep the same leader until it fails.
	"-Dhazelcast.raft.leadership.rebalance.period=36000",
}

const memberConfig = `<hazelcast xmlns="http://www.hazelcast.com/schema/config">
<cluster-name>locks</cluster-name>
<network>
	<port auto-increment="false">%d</port>
	<join><auto-detection enabled="false"/><multicast enabled="false"/>
		<tcp-ip enabled="true"><members>%s</members></tcp-ip></join>
	<interfaces enabled="true"><interface>127.0.0.1</interface></interfaces>
</network>
%s
</hazelcast>
`

const cpConfig = `<cp-subsystem>
	<cp-member-count>3</cp-member-count>
	<session-time-to-live-seconds>%d</session-time-to-live-seconds>
	<session-heartbeat-interval-seconds>1</session-heartbeat-interval-seconds>
	<missing-cp-member-auto-removal-seconds>0</missing-cp-member-auto-removal-seconds>
	<raft-algorithm>
		<leader-election-timeout-in-millis>500</leader-election-timeout-in-millis>
		<leader-heartbeat-period-in-millis>1000</leader-heartbeat-period-in-millis>
	</raft-algorithm>
</cp-subsystem>`

// Cluster is a group of members.
type Cluster []*testserver.Server

// Start starts three CP members with the given additional JVM flags. The sessionTTL must be at least 2 seconds.
func Start(sessionTTL time.Duration, jvmFlags ...string) (Cluster, error) {
	return start(3, fmt.Sprintf(cpConfig, sessionTTL/time.Second), "CP Subsystem is initialized with", jvmFlags)
}

// StartWithoutCP starts one member with the CP Subsystem disabled.
func StartWithoutCP() (Cluster, error) { return start(1, "", " is STARTED", nil) }

func start(size int, cpSection, readyMessage string, jvmFlags []string) (Cluster, error) {
	jar, err := group.Version(defaultVersion, "HOLDFAST_TEST_HAZELCAST")
	if err != nil {
		return nil, err
	}
	var c Cluster
	for range size {
		m, err := testserver.NewServer("hazelcasttest")
		if err != nil {
			c.Close()
			return nil, err
		}
		c, m.Port = append(c, m), testserver.FreePort()
	}
	var wg sync.WaitGroup
	errs := make([]error, size)
	for i, m := range c {
		file := filepath.Join(m.Dir, "hazelcast.xml")
		m.Command = func() *exec.Cmd {
			return group.Java(slices.Concat(properties, jvmFlags,
				[]string{"-Dhazelcast.config=" + file, "-cp", jar, "com.hazelcast.core.server.HazelcastMemberStarter"})...)
		}
		m.Ready = func() bool {
			log, _ := os.ReadFile(m.Log)
			return bytes.Contains(log, []byte(readyMessage))
		}
		if errs[i] = os.WriteFile(file, fmt.Appendf(nil, memberConfig, m.Port, c.addrs(), cpSection), 0o600); errs[i] == nil {
			wg.Go(func() { errs[i] = m.Start() })
		}
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (c Cluster) addrs() string {
	var addrs []string
	for _, m := range c {
		addrs = append(addrs, m.Addr())
	}
	return strings.Join(addrs, ",")
}

// URL returns a store URL that lists all members, starting at the given index modulo the cluster size.
func (c Cluster) URL(first int) string {
	first %= len(c)
	return "hazelcast://" + slices.Concat(c[first:], c[:first]).addrs() + "/locks"
}

// Leader waits until the default CP group has a leader and returns its index. The first client creates that group.
func (c Cluster) Leader() (leader int, err error) {
	err = testserver.WaitFor("the default CP group has a leader", func() bool {
		leader = slices.IndexFunc(c, func(m *testserver.Server) bool {
			log, _ := os.ReadFile(m.Log)
			_, state, _ := strings.Cut(string(log[max(0, bytes.LastIndex(log, []byte("{groupId: default("))):]), "[")
			state, _, _ = strings.Cut(state, "\n]")
			return strings.Contains(state, "LEADER this")
		})
		return leader >= 0
	})
	return leader, err
}

// Pause stops all members until resume is called.
func (c Cluster) Pause() (resume func()) {
	var resumes []func()
	for _, m := range c {
		resumes = append(resumes, m.Pause())
	}
	return func() {
		for _, resume := range resumes {
			resume()
		}
	}
}

// Close kills all members and removes their data.
func (c Cluster) Close() {
	for _, m := range c {
		m.Close()
	}
}
