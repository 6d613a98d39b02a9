//go:build integration && linux

// Package procedures_test follows the procedures in docs/daemon/deployment.md with real daemons, while workers use
// locks and the history checker verifies what they saw.
package procedures_test

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/history"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/worker"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/wire"
)

var (
	scratch             string // a directory that outlasts the tests
	holdfastd, holdfast string // the programs' paths
)

// scratchEnv passes scratch to the copies of this program that run in a sandbox.
const scratchEnv = "HOLDFAST_TEST_SCRATCH"

const commands = "github.com/holdfast-go/holdfast/cmd/"

func TestMain(m *testing.M) {
	_ = flag.Set("test.parallel", "3") // a cluster mostly waits for elections and pauses; -parallel overrides this
	proctest.ClearSettings()
	scratch = os.Getenv(scratchEnv)
	if scratch == "" {
		var err error
		scratch, err = os.MkdirTemp("", "procedures")
		if err != nil {
			log.Fatal(err)
		}
		build := exec.Command("go", "build", "-ldflags=-s -w", "-o", scratch, commands+"holdfastd", commands+"holdfast")
		if output, err := build.CombinedOutput(); err != nil {
			log.Fatalf("%v: %s", err, output)
		}
		defer os.RemoveAll(scratch)
	}
	holdfastd = filepath.Join(scratch, "holdfastd")
	holdfast = filepath.Join(scratch, "holdfast")
	m.Run()
}

var must = storetest.Must

// try runs a program and returns its output and exit code.
func try(t *testing.T, program string, args ...string) (output string, exit int) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*testserver.WaitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	text, _ := cmd.CombinedOutput()
	return string(text), cmd.ProcessState.ExitCode()
}

// run runs a program, checks its exit code, and returns its output.
func run(t *testing.T, wantExit int, program string, args ...string) string {
	t.Helper()
	output, exit := try(t, program, args...)
	if exit != wantExit {
		t.Fatalf("%s %q: exit code %d, want %d: %s", filepath.Base(program), args, exit, wantExit, output)
	}
	return output
}

// waitFor polls at a rate that suits a condition which runs a program.
func waitFor(t *testing.T, what string, ok func() bool) {
	t.Helper()
	storetest.WaitFor(t, what, func() bool {
		if ok() {
			return true
		}
		testserver.Sleep(200 * time.Millisecond)
		return false
	})
}

func wantText(t *testing.T, text, want string) {
	t.Helper()
	if !strings.Contains(text, want) {
		t.Errorf("want %q in: %s", want, text)
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	return string(data)
}

// writeFile replaces a file atomically, because a daemon may be reading it.
func writeFile(t *testing.T, path, content string) {
	t.Helper()
	must(t, os.WriteFile(path+".new", []byte(content), 0o600))
	must(t, os.Rename(path+".new", path))
}

// copyDir replaces the directory to with a copy of from.
func copyDir(t *testing.T, from, to string) {
	t.Helper()
	must(t, os.RemoveAll(to))
	run(t, 0, "cp", "-a", "--sparse=always", from, to)
}

// A member is a daemon, which is standalone if it has no peers.
type member struct {
	*testserver.Server

	t     *testing.T
	self  string
	peers []string
	args  []string

	external string // the URL of a store to use instead of the embedded one
}

func (m *member) data() string { return filepath.Join(m.Dir, "data") }

func (m *member) url() string { return "holdfast://" + m.Addr() }

func (m *member) stop() {
	m.t.Helper()
	must(m.t, m.Terminate())
	m.waitForExit()
}

func (m *member) waitForExit() {
	m.t.Helper()
	waitFor(m.t, "a daemon to exit", m.Exited)
}

// wipe simulates the loss of the member's disk.
func (m *member) wipe() {
	m.Kill()
	must(m.t, os.RemoveAll(m.data()))
}

func (m *member) waitForLog(text string) {
	m.t.Helper()
	waitFor(m.t, "the log message "+text, func() bool { return strings.Contains(readFile(m.t, m.Log), text) })
}

// A cluster is a set of daemons, not all of which need be running, and the workers that use them.
type cluster struct {
	t       *testing.T
	members []*member
	certs   string
	ttl     time.Duration
	secret  string // of the access token that clients use; empty without authentication
	loadURL string // replaces url for the workers
	events  history.Reader
	history *history.History
}

// newCluster configures n daemons without starting them.
func newCluster(t *testing.T, n int, ttl time.Duration) *cluster {
	c := &cluster{t: t, ttl: ttl, certs: t.TempDir(), history: history.New()}
	run(t, 0, holdfastd, "certs", c.certs, "--peers", "127.0.0.1")
	for range n {
		c.members = append(c.members, c.newMember())
	}
	return c
}

// startCluster configures n daemons, starts the first three as a cluster, and puts it under load.
func startCluster(t *testing.T, n int, ttl time.Duration) *cluster {
	c := newCluster(t, n, ttl)
	c.startAll(c.members[:3])
	c.startLoad()
	return c
}

// startStandalone starts one daemon without any load.
func startStandalone(t *testing.T, ttl time.Duration) (*cluster, *member) {
	c := newCluster(t, 1, ttl)
	c.startAll(c.members)
	return c, c.members[0]
}

var portsMu sync.Mutex // makes the ports of one member consecutive

func (c *cluster) newMember() *member {
	server, err := testserver.NewServer("holdfastd")
	must(c.t, err)
	m := &member{Server: server, t: c.t}
	c.t.Cleanup(func() {
		if text, err := os.ReadFile(m.Log); err == nil && c.t.Failed() {
			c.t.Logf("log of %s:\n%s", m.self, text[max(0, len(text)-3000):])
		}
		m.Close()
	})
	portsMu.Lock()
	defer portsMu.Unlock()
	for m.self == "" {
		if port := testserver.FreePort(); testserver.FreePort() == port+1 {
			m.self = testserver.Addr(port)
		}
	}
	m.Port = testserver.FreePort()
	m.Command = func() *exec.Cmd {
		args := []string{"--listen", m.Addr(), "--allow-anonymous", "--ttl", c.ttl.String()}
		if m.external != "" {
			return exec.Command(holdfastd, slices.Concat(args, []string{"--store", m.external}, m.args)...)
		}
		args = append(args, "--data", m.data())
		if len(m.peers) > 1 {
			args = append(args, "--self", m.self, "--peers", strings.Join(m.peers, ","), "--peer-certs", c.certs)
		}
		return exec.Command(holdfastd, append(args, m.args...)...)
	}
	m.Ready = func() bool { return true }
	return m
}

func (c *cluster) url() string {
	var hosts []string
	for _, m := range c.members {
		hosts = append(hosts, m.Addr())
	}
	if c.secret != "" {
		return "holdfast://:" + c.secret + "@" + strings.Join(hosts, ",")
	}
	return "holdfast://" + strings.Join(hosts, ",")
}

// start starts m with the given --peers, and does not wait for it.
func (c *cluster) start(m *member, peers []*member) {
	m.peers = nil
	for _, peer := range peers {
		m.peers = append(m.peers, peer.self)
	}
	_ = m.Start() // an early exit is for the caller to notice, and sometimes expected
}

func (c *cluster) startAll(members []*member) {
	c.t.Helper()
	for _, m := range members {
		c.start(m, members)
	}
	c.waitHealthy(members...)
}

// waitForStatus runs holdfast status with the given flags until its exit code and report satisfy ok.
func (c *cluster) waitForStatus(what string, ok func(exit int, status *wire.Cluster) bool, flags ...string) {
	c.t.Helper()
	args := append([]string{"status", "--store", c.url(), "--json"}, flags...)
	var output string
	satisfied := false
	defer func() {
		if !satisfied {
			c.t.Log("latest status:", output)
		}
	}()
	waitFor(c.t, what, func() bool {
		var exit int
		output, exit = try(c.t, holdfast, args...)
		var status wire.Cluster
		first, _, _ := strings.Cut(output, "\n")
		satisfied = json.Unmarshal([]byte(first), &status) == nil && ok(exit, &status)
		return satisfied
	})
}

// waitHealthy waits until the cluster has exactly the given members, and all are healthy.
func (c *cluster) waitHealthy(members ...*member) {
	c.t.Helper()
	c.waitForStatus(fmt.Sprint(len(members), " healthy members"), func(exit int, status *wire.Cluster) bool {
		isOther := func(reported wire.Member) bool {
			return reported.Address != "" &&
				!slices.ContainsFunc(members, func(m *member) bool { return m.self == reported.Address })
		}
		return exit == 0 && len(status.Members) == len(members) && !slices.ContainsFunc(status.Members, isOther)
	}, "--wait", "30s")
}

// leader returns the member that leads the cluster.
func (c *cluster) leader() (leader *member) {
	c.t.Helper()
	c.waitForStatus("a leader", func(_ int, status *wire.Cluster) bool {
		for _, m := range c.members {
			if slices.ContainsFunc(status.Members, func(r wire.Member) bool { return r.Leader && r.Address == m.self }) {
				leader = m
			}
		}
		return leader != nil
	})
	return leader
}

// roll restarts some of the current members, one at a time, with the given --peers.
func (c *cluster) roll(restarted, current, peers []*member) {
	c.t.Helper()
	for _, m := range restarted {
		m.stop()
		c.start(m, peers)
		c.waitHealthy(current...)
	}
}

// startLoad runs workers until the test ends, and then checks their history. With a TTL of at least
// [history.DefaultTTL], losing a lock is a violation too.
func (c *cluster) startLoad() {
	t := c.t
	dir, err := os.MkdirTemp(scratch, "load") // the workers' goroutines may outlast the test
	must(t, err)
	events, err := os.Create(filepath.Join(dir, "history"))
	must(t, err)
	c.events.File = events
	ctx, cancel := context.WithCancel(context.Background())
	var workers sync.WaitGroup
	for i := range 2 {
		config := worker.Config{
			Name: fmt.Sprint("w", i), Peer: fmt.Sprint("w", 1-i), URL: cmp.Or(c.loadURL, c.url()), TTL: c.ttl,
			Rate: 5, Burst: 2, Epoch: history.Now(), Seed: uint64(i), History: events.Name(), Dir: dir, NeverCancel: true,
		}
		workers.Go(func() { _ = worker.Run(ctx, config) }) // waitForGrants notices a worker that did not start
	}
	t.Cleanup(func() {
		c.readEvents() // before the workers stop, which ends their leases
		cancel()
		workers.Wait()
		for _, violation := range c.history.Check(c.ttl).Violations {
			t.Error(violation)
		}
	})
	c.waitForGrants()
}

func (c *cluster) readEvents() {
	events, err := c.events.Read()
	must(c.t, err)
	for _, e := range events {
		c.history.Add(e)
	}
}

// waitForGrants waits until the workers have obtained a number of further locks.
func (c *cluster) waitForGrants() {
	c.t.Helper()
	c.readEvents()
	want := c.history.Holds() + 30
	waitFor(c.t, "grants", func() bool {
		c.readEvents()
		return c.history.Holds() >= want
	})
}

// once prints output under an idempotency key, and returns the output of the key's first run.
func (c *cluster) once(key, output string, flags ...string) string {
	c.t.Helper()
	args := slices.Concat([]string{"once", "--store", c.url()}, flags, []string{key, "--", "echo", output})
	var text string
	waitFor(c.t, "holdfast once to succeed", func() bool {
		var exit int
		text, exit = try(c.t, holdfast, args...)
		return exit == 0
	})
	return text
}
