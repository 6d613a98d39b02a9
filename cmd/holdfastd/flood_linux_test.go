package main

import (
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

func TestFloodOnStatusPortLeavesFilesForTheMember(t *testing.T) {
	t.Parallel()
	members, ports := newCluster(t, "--log-level", "debug")
	startAll(t, members...)
	victim := members[0]
	const maxFiles = 1024
	must(t, unix.Prlimit(victim.cmd.Process.Pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: maxFiles, Max: maxFiles}, nil))

	// The connections stay silent. Those for which the listener's backlog has no room do not matter.
	var flood sync.WaitGroup
	for range maxFiles + 200 {
		flood.Go(func() {
			if conn, err := net.DialTimeout("tcp", testserver.Addr(ports[0]+1), time.Second); err == nil {
				t.Cleanup(func() { conn.Close() })
			}
		})
	}
	flood.Wait()

	members[1].wantHeld(victim.acquire("a"))
	if strings.Contains(readFile(t, victim.Log), "too many open files") {
		t.Error("the member ran out of files")
	}
}
