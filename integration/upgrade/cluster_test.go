//go:build upgrade && linux

package upgrade_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// testCluster upgrades three daemons that are their own store, one at a time. The versions may embed different
// releases of etcd.
func testCluster(t *testing.T, old, current *version) {
	certs, peers := t.TempDir(), freePeers(3)
	runTool(t, old.dir, "./holdfastd", "certs", certs, "--peers", "127.0.0.1")
	var members []daemon
	var addresses []string
	for _, self := range peers {
		d := old.newDaemon(t, "--data", t.TempDir(),
			"--self", self, "--peers", strings.Join(peers, ","), "--peer-certs", certs)
		d.Port = testserver.FreePort()
		storetest.Must(t, d.Process.Start(d.Command())) // it is not healthy until the others have started
		members, addresses = append(members, d), append(addresses, d.Addr())
	}
	cluster := &client{old, "holdfast://" + strings.Join(addresses, ",")}
	waitUntilHealthy := func() { cluster.run(t, 0, "status", "--wait=1m", "--tolerance=1") }
	waitUntilHealthy()
	storeRecords(t, cluster)
	release := cluster.hold(t, "kept")

	for _, d := range members {
		d.restartAs(t, current)
		waitUntilHealthy()
		upgraded := &client{current, d.url()}
		upgraded.wantHeld(t, "kept")
		upgraded.run(t, 0, "run", "free", "--", "true")
		wantRecords(t, upgraded)
		wantAuditRecord(t, d)
	}
	release() // fails if the lock was lost on the way
}

// freePeers returns addresses for the members of a cluster, each of which also uses the next port.
func freePeers(count int) (peers []string) {
	for len(peers) < count {
		if port := testserver.FreePort(); testserver.FreePort() == port+1 {
			peers = append(peers, testserver.Addr(port))
		}
	}
	return peers
}

// restartAs stops the daemon gracefully, and starts another version with the same arguments.
func (d daemon) restartAs(t *testing.T, v *version) {
	t.Helper()
	storetest.Must(t, d.Terminate())
	storetest.WaitFor(t, "the daemon's exit", d.Exited)
	args := d.Command().Args[1:]
	d.Command = func() *exec.Cmd { return exec.Command(filepath.Join(v.dir, "holdfastd"), args...) }
	storetest.Must(t, d.Start())
}
