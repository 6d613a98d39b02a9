package main

import (
	"flag"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// binary is the path of the holdfast executable under test.
var binary string

// TestMain runs this executable as holdfast if it has that name, and as a command if its first argument is "helper".
func TestMain(m *testing.M) {
	name := "holdfast"
	if runtime.GOOS == "windows" {
		name += ".exe"
	}
	if len(os.Args) > 2 && os.Args[1] == "helper" {
		os.Exit(runHelper(os.Args[2], os.Args[3:]))
	} else if filepath.Base(os.Args[0]) == name {
		main()
	}
	proctest.ClearSettings()
	dir, err := os.MkdirTemp("", "holdfast")
	if err == nil {
		binary = filepath.Join(dir, name)
		err = copyExecutable(binary)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	_ = flag.Set("test.parallel", "6") // most tests wait for a child process; -parallel overrides this
	code := m.Run()
	_ = os.RemoveAll(dir)
	os.Exit(code)
}

func copyExecutable(to string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	data, err := os.ReadFile(self)
	if err != nil {
		return err
	}
	return os.WriteFile(to, data, 0o700)
}

// An env provides a store URL and an empty working directory. Creating one makes the test parallel.
type env struct {
	*testing.T
	store, dir string
}

func newFileEnv(t *testing.T) *env {
	t.Parallel()
	return &env{t, "file://" + storetest.DiskDir(t), t.TempDir()}
}

func newDaemonEnv(t *testing.T) *env {
	return serveStore(t, storetest.WithMemoryResults(memlock.New()), nil)
}

// serveStore exposes store through an in-process daemon.
func serveStore(t *testing.T, store driver.Store, opts *server.Options) *env {
	t.Parallel()
	return &env{t, startDaemon(t, store, opts), t.TempDir()}
}

func startDaemon(t *testing.T, store driver.Store, opts *server.Options) (url string) {
	daemon, err := server.New(store, opts)
	must(t, err)
	listener := httptest.NewServer(daemon.Handler())
	t.Cleanup(func() {
		daemon.Close()
		listener.Close()
	})
	return "holdfast://" + listener.Listener.Addr().String()
}

// testStores lists the stores used by forEachStore. Integration tests add to it.
var testStores = map[string]func(*testing.T) *env{"file": newFileEnv, "daemon": newDaemonEnv}

func forEachStore(t *testing.T, test func(*env)) {
	t.Parallel()
	for name, newEnv := range testStores {
		t.Run(name, func(t *testing.T) { test(newEnv(t)) })
	}
}

var must = storetest.Must

// A process is a program started by a test.
type process struct {
	*exec.Cmd
	env    *env
	output *os.File // stdout and stderr
}

// start starts holdfast.
func (e *env) start(args ...string) *process { return e.launch(binary, args...) }

// launch starts any program; holdfast is in its PATH.
func (e *env) launch(name string, args ...string) *process {
	e.Helper()
	cmd := exec.Command(name, args...)
	cmd.SysProcAttr = proctest.Attr()
	return e.launchCommand(cmd)
}

// launchCommand is like launch, but the caller chooses the standard input and the process attributes.
func (e *env) launchCommand(cmd *exec.Cmd) *process {
	e.Helper()
	output, err := os.CreateTemp(e.TempDir(), "")
	must(e, err)
	p := &process{Cmd: cmd, env: e, output: output}
	path := filepath.Dir(binary) + string(os.PathListSeparator) + os.Getenv("PATH")
	p.Env = append(os.Environ(), "PATH="+path, "HOLDFAST_STORE="+e.store)
	p.Dir, p.Stdout, p.Stderr = e.dir, output, output
	must(e, p.Start())
	e.Cleanup(func() {
		_ = p.Process.Kill()
		_ = p.Wait()
		_ = output.Close()
	})
	return p
}

func (p *process) text() string {
	text, _ := os.ReadFile(p.output.Name())
	return string(text)
}

// waitForOutput waits for text to appear in the output.
func (p *process) waitForOutput(text string) {
	p.env.Helper()
	p.env.waitFor(fmt.Sprintf("%q from %q", text, p.Args[1:]), func() bool { return strings.Contains(p.text(), text) })
}

// wantExit waits for the process and returns its output. It checks the exit status, which is 128+n for signal n, and
// that the output contains each of the texts.
func (p *process) wantExit(status int, texts ...string) string {
	p.env.Helper()
	defer time.AfterFunc(time.Minute, func() { _ = p.Process.Kill() }).Stop()
	_ = p.Wait()
	code := p.ProcessState.ExitCode()
	if s, _ := p.ProcessState.Sys().(syscall.WaitStatus); s.Signaled() {
		code = 128 + int(s.Signal())
	}
	all := p.text()
	if code != status {
		p.env.Errorf("%q: status %d, want %d: %s", p.Args[1:], code, status, all)
	}
	for _, text := range texts {
		if !strings.Contains(all, text) {
			p.env.Errorf("%q: %q does not contain %q", p.Args[1:], all, text)
		}
	}
	return all
}

// waitFor polls done, with a timeout long enough for a busy machine.
func (e *env) waitFor(what string, done func() bool) {
	e.Helper()
	for end := time.Now().Add(time.Minute); !done(); <-time.After(20 * time.Millisecond) {
		if time.Now().After(end) {
			e.Fatalf("timed out waiting for %s", what)
		}
	}
}
