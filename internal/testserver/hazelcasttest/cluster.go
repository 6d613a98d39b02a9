// Package hazelcasttest starts real members of Hazelcast for tests and benchmarks, on free loopback ports and in
// folders of their own. They end with the process.
package hazelcasttest

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// The versions that `make servers` fetches.
const (
	Version    = "5.4.0" // the last one whose open edition has the CP Subsystem
	OldVersion = "5.3.8"
)

// Member is one server.
type Member struct {
	Port int

	dir     string
	process testserver.Process
}

// Cluster is members that know each other.
type Cluster []*Member

// Start starts three members with the CP Subsystem, which keep the locks of a dead client for kept, at least 2 s. If
// kept is 0, it starts one member without the CP Subsystem.
func Start(version string, kept time.Duration) (Cluster, error) {
	members, subsystem := 3, fmt.Sprintf(cp, kept/time.Second)
	if kept == 0 {
		members, subsystem = 1, ""
	}
	jar, err := testserver.Tool("hazelcast-" + version + ".jar")
	if err != nil {
		return nil, err
	}
	for range 5 { // a port may be taken meanwhile
		c := make(Cluster, members)
		for i := range c {
			dir, err := testserver.TempDir("hazelcasttest")
			if err != nil {
				return nil, err
			}
			c[i] = &Member{Port: testserver.FreePort(), dir: dir}
			c[i].process.Log = filepath.Join(dir, "log")
		}
		for _, m := range c {
			err = errors.Join(err, m.begin(jar, c, subsystem))
		}
		for _, m := range c {
			if err == nil {
				err = m.process.WaitReady(func() bool { return m.serves(members) })
			}
		}
		if err == nil {
			return c, nil
		}
		c.Remove()
		if !errors.Is(err, testserver.ErrExited) {
			return nil, err
		}
	}
	return nil, err
}

// property is one of the settings that keep a member small, quick to start and to itself.
type property struct {
	Name  string `xml:"name,attr"`
	Value string `xml:",chardata"`
}

var properties = []property{
	{"hazelcast.socket.bind.any", "false"},
	{"hazelcast.phone.home.enabled", "false"},
	{"hazelcast.wait.seconds.before.join", "0"},
	{"hazelcast.shutdownhook.policy", "TERMINATE"},
	{"hazelcast.logging.type", "jdk"},
	{"hazelcast.partition.count", "11"},
	{"hazelcast.operation.thread.count", "2"},
	{"hazelcast.operation.generic.thread.count", "2"},
	{"hazelcast.event.thread.count", "1"},
	{"hazelcast.io.thread.count", "1"},
	{"hazelcast.raft.leadership.rebalance.period", "36000"}, // the leader stays the same until it dies
}

const config = `<hazelcast xmlns="http://www.hazelcast.com/schema/config">
<cluster-name>locks</cluster-name>
%s
<network>
	<port auto-increment="false">%d</port>
	<join><auto-detection enabled="false"/><multicast enabled="false"/>
		<tcp-ip enabled="true"><member-list>%s</member-list></tcp-ip></join>
	<interfaces enabled="true"><interface>127.0.0.1</interface></interfaces>
</network>
%s
</hazelcast>
`

const cp = `<cp-subsystem>
	<cp-member-count>3</cp-member-count>
	<session-time-to-live-seconds>%d</session-time-to-live-seconds>
	<session-heartbeat-interval-seconds>1</session-heartbeat-interval-seconds>
	<missing-cp-member-auto-removal-seconds>0</missing-cp-member-auto-removal-seconds>
	<raft-algorithm>
		<leader-election-timeout-in-millis>500</leader-election-timeout-in-millis>
		<leader-heartbeat-period-in-millis>1000</leader-heartbeat-period-in-millis>
	</raft-algorithm>
</cp-subsystem>`

func (m *Member) begin(jar string, all Cluster, subsystem string) error {
	var props, members bytes.Buffer
	if err := xml.NewEncoder(&props).Encode(struct {
		XMLName xml.Name   `xml:"properties"`
		List    []property `xml:"property"`
	}{List: properties}); err != nil {
		return err
	}
	for _, other := range all {
		fmt.Fprintf(&members, "<member>%s</member>", testserver.Addr(other.Port))
	}
	file := filepath.Join(m.dir, "hazelcast.xml")
	text := fmt.Sprintf(config, &props, m.Port, &members, subsystem)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		return err
	}
	// With the quick compiler alone, as a test's server does not live long.
	cmd := exec.Command("java", "-Xms32m", "-Xmx128m", "-XX:+UseSerialGC", "-XX:-UsePerfData", //nolint:noctx // Kill
		"-XX:TieredStopAtLevel=1", "-Dhazelcast.config="+file,
		"-cp", jar, "com.hazelcast.core.server.HazelcastMemberStarter")
	if err := m.process.Start(cmd); err != nil {
		return fmt.Errorf("tests need java (Debian: apt-get install default-jre-headless): %w", err)
	}
	return nil
}

// serves tells whether the member, and its part in the CP Subsystem, is up.
func (m *Member) serves(members int) bool {
	line := "CP Subsystem is initialized with"
	if members == 1 {
		line = " is STARTED"
	}
	log, err := os.ReadFile(m.process.Log)
	return err == nil && strings.Contains(string(log), line)
}

// URL opens the cluster by all of its members, the given one first.
func (c Cluster) URL(first int) string {
	var addrs []string
	for i := range c {
		addrs = append(addrs, testserver.Addr(c[(first+i)%len(c)].Port))
	}
	return "hazelcast://" + strings.Join(addrs, ",") + "/locks"
}

// Leader waits until a member leads the locks, and gives its number.
func (c Cluster) Leader() (leader int, err error) {
	err = testserver.WaitFor("a leader", func() bool {
		leader = slices.IndexFunc(c, func(m *Member) bool {
			log, _ := os.ReadFile(m.process.Log)
			_, state, _ := strings.Cut(string(log[max(0, bytes.LastIndex(log, []byte("{groupId: default("))):]), "[")
			state, _, _ = strings.Cut(state, "\n]")
			return strings.Contains(state, "LEADER this")
		})
		return leader >= 0
	})
	return leader, err
}

// Kill ends the member as a crash does.
func (m *Member) Kill() { m.process.Kill() }

// Signal sends it a signal, if it runs.
func (m *Member) Signal(sig syscall.Signal) error { return m.process.Signal(sig) }

// Remove ends all and deletes their data.
func (c Cluster) Remove() {
	for _, m := range c {
		m.Kill()
		_ = os.RemoveAll(m.dir)
	}
}
