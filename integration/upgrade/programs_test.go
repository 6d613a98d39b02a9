//go:build upgrade && linux

package upgrade_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

func TestMain(m *testing.M) {
	proctest.ClearSettings()
	m.Run()
}

// A version is a build of holdfast and holdfastd.
type version struct {
	name string
	dir  string
}

// buildCommit builds the programs from a copy of the commit's files.
func buildCommit(t *testing.T, commit string) *version {
	t.Helper()
	source := t.TempDir()
	archive := filepath.Join(t.TempDir(), "source.tar")
	runTool(t, checkoutRoot(t), "git", "archive", "--output", archive, commit)
	runTool(t, source, "tar", "-xf", archive)
	return build(t, "Old", source)
}

func buildCheckout(t *testing.T) *version {
	t.Helper()
	return build(t, "New", checkoutRoot(t))
}

func checkoutRoot(t *testing.T) string {
	t.Helper()
	root, err := testserver.CheckoutRoot()
	storetest.Must(t, err)
	return root
}

func build(t *testing.T, name, source string) *version {
	t.Helper()
	v := &version{name: name, dir: t.TempDir()}
	runTool(t, source, "go", "build", "-o", v.dir, "./cmd/holdfast", "./cmd/holdfastd")
	return v
}

func runTool(t *testing.T, dir, program string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", cmd, err, output)
	}
}

// A daemon is a run of holdfastd.
type daemon struct{ *testserver.Server }

func (d daemon) url() string { return "holdfast://" + d.Addr() }

// newDaemon returns a daemon that is ready once it can take a lock. It is stopped at the end of the test.
func (v *version) newDaemon(t *testing.T, args ...string) daemon {
	t.Helper()
	s, err := testserver.NewServer("holdfastd")
	storetest.Must(t, err)
	t.Cleanup(s.Close)
	s.Command = func() *exec.Cmd {
		return exec.Command(filepath.Join(v.dir, "holdfastd"), append(args, "--listen", s.Addr(), "--allow-anonymous")...)
	}
	s.Ready = func() bool {
		response, err := http.Get("http://" + s.Addr() + "/healthz")
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	}
	return daemon{s}
}

func (v *version) startDaemon(t *testing.T, args ...string) daemon {
	t.Helper()
	d := v.newDaemon(t, args...)
	storetest.Must(t, d.Start())
	return d
}

// startCluster starts an embedded cluster with one member of each given version.
func startCluster(t *testing.T, versions ...*version) []daemon {
	t.Helper()
	// A member needs two consecutive ports, so each gets a loopback address of its own.
	var peers []string
	for i := range versions {
		peers = append(peers, fmt.Sprintf("127.0.46.%d", i+1))
	}
	list := strings.Join(peers, ",")
	certs := filepath.Join(t.TempDir(), "certs")
	runTool(t, versions[0].dir, "./holdfastd", "certs", certs, "--peers", list)

	var members []daemon
	started := make(chan error)
	for i, v := range versions {
		data := filepath.Join(t.TempDir(), "data")
		d := v.newDaemon(t, "--peers", list, "--self", peers[i], "--peer-certs", certs, "--data", data)
		members = append(members, d)
		go func() { started <- d.Start() }() // none is ready until all are running
	}
	for range members {
		if err := <-started; err != nil {
			t.Error(err)
		}
	}
	if t.Failed() {
		t.FailNow()
	}
	return members
}

// A client is one version of the CLI with a store's URL.
type client struct {
	version *version
	url     string
}

func (c *client) String() string { return c.version.name + " on " + c.url }

// commandTimeout ends a wait that would otherwise never end.
const commandTimeout = 2 * time.Minute

func (c *client) command(t *testing.T, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, filepath.Join(c.version.dir, "holdfast"), args...)
	cmd.Env = append(os.Environ(), "HOLDFAST_STORE="+c.url)
	return cmd
}

// A process is a run of the CLI.
type process struct {
	client         *client
	cmd            *exec.Cmd
	stdout, stderr strings.Builder
}

func (c *client) start(t *testing.T, args ...string) *process {
	t.Helper()
	p := &process{client: c, cmd: c.command(t, args...)}
	p.cmd.Stdout = &p.stdout
	p.cmd.Stderr = &p.stderr
	storetest.Must(t, p.cmd.Start())
	return p
}

// wait returns the standard output, and fails the test on any other exit code, such as that for a refused store.
func (p *process) wait(t *testing.T, wantCode int) string {
	t.Helper()
	_ = p.cmd.Wait()
	if code := p.cmd.ProcessState.ExitCode(); code != wantCode {
		t.Fatalf("%v: %q exited with %d, want %d: %s", p.client, p.cmd.Args[1:], code, wantCode, &p.stderr)
	}
	return p.stdout.String()
}

func (c *client) run(t *testing.T, wantCode int, args ...string) string {
	t.Helper()
	return c.start(t, args...).wait(t, wantCode)
}

// features returns what holdfast doctor says that the store supports.
func (c *client) features(t *testing.T) []string {
	t.Helper()
	output, _ := c.command(t, "--json", "doctor").Output() // it fails on the settings of most test servers
	var diagnosis struct{ Supported, Unsupported []string }
	storetest.Must(t, json.Unmarshal(output, &diagnosis))
	known := slices.Concat(diagnosis.Supported, diagnosis.Unsupported)
	for _, name := range []string{sharedLocks, semaphores, fairQueuing, fencingTokens, detachedHolds, listing} {
		if !slices.Contains(known, name) {
			t.Fatalf("%v: doctor does not mention %q, so the test cannot tell which cases apply: %s", c, name, output)
		}
	}
	return diagnosis.Supported
}

// hold returns once a command runs under the lock. The command ends when release is called.
func (c *client) hold(t *testing.T, lock string, flags ...string) (release func()) {
	t.Helper()
	marker := filepath.Join(t.TempDir(), "running")
	const script = `touch "$0"; while [ -e "$0" ]; do sleep 0.05; done`
	p := c.start(t, slices.Concat([]string{"run"}, flags, []string{lock, "--", "sh", "-c", script, marker})...)
	running := func() bool {
		_, err := os.Stat(marker)
		return err == nil
	}
	if err := testserver.WaitFor("the lock", running); err != nil {
		_ = p.cmd.Process.Kill()
		p.wait(t, 0) // reports why
	}
	return func() {
		t.Helper()
		storetest.Must(t, os.Remove(marker))
		p.wait(t, 0)
	}
}

func (c *client) wantHeld(t *testing.T, lock string, flags ...string) {
	t.Helper()
	const exitHeld = 75
	c.run(t, exitHeld, slices.Concat([]string{"run", "--wait=0"}, flags, []string{lock, "--", "true"})...)
}

// listsHolderAndWaiter reports whether holdfast show finds one of each.
func (c *client) listsHolderAndWaiter(t *testing.T, lock string) bool {
	t.Helper()
	var info struct{ Holders, Waiters []any }
	storetest.Must(t, json.Unmarshal([]byte(c.run(t, 0, "--json", "show", lock)), &info))
	return len(info.Holders) == 1 && len(info.Waiters) == 1
}

// detach acquires the lock, and returns its handle.
func (c *client) detach(t *testing.T, lock string) string {
	t.Helper()
	var result struct{ Handle string }
	storetest.Must(t, json.Unmarshal([]byte(c.run(t, 0, "--json", "acquire", lock)), &result))
	return result.Handle
}

// takeOver checks that another client's detached hold is in force, and renews and releases it.
func (c *client) takeOver(t *testing.T, lock, handle string) {
	t.Helper()
	c.wantHeld(t, lock)
	t.Setenv("HOLDFAST_HANDLE", handle)
	c.run(t, 0, "renew")
	c.run(t, 0, "release")
}

// wantReplay checks that holdfast once prints the output that another client has stored for the key.
func (c *client) wantReplay(t *testing.T, key, want string) {
	t.Helper()
	if got := strings.TrimSpace(c.run(t, 0, "once", key, "--", "echo", "ran again")); got != want {
		t.Errorf("%v: once printed %q, want %q", c, got, want)
	}
}
