//go:build integration

package main

import (
	"strings"
	"testing"
	"time"
)

// If a member with room cleared the alarm, a member without would raise it again, and writes would fail at random.
func TestFullClusterWaitsForEveryQuota(t *testing.T) {
	t.Parallel()
	a, b, c := startCluster(t, "--quota-mib", "16")
	lease := a.acquire("a")
	client := c.etcdClient()
	fillUntilLogged := func(p *process, text string) {
		waitFor(t, "the log message "+text, func() bool {
			c.fillDatabase(client, func() string { return time.Now().String() })
			return strings.Contains(readFile(t, p.Log), text)
		})
	}
	raiseQuota := func(p *process) {
		p.args = append(p.args, "--quota-mib", "256")
		p.stop()
		must(t, p.Start())
		p.waitForHealthyMembers(3)
	}
	fillUntilLogged(c, "live data fills the quota")
	raiseQuota(a)
	fillUntilLogged(a, "still full on")
	raiseQuota(b)
	raiseQuota(c)
	a.wantHeld(lease)
	c.acquire("b")
}
