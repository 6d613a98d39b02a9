package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

// daemonEnv makes the test binary run as holdfastd.
const daemonEnv = "HOLDFASTD_TEST_DAEMON"

// runInsteadOfTests is set if the test binary has been started as some other program.
var runInsteadOfTests func()

func TestMain(m *testing.M) {
	if runInsteadOfTests != nil {
		runInsteadOfTests()
		return
	}
	if os.Getenv(daemonEnv) != "" {
		testHookEmbeddedOpened = exposeEtcd
		main()
		return
	}
	proctest.ClearSettings()
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		return daemonlock.OpenStore(context.Background(), url)
	})
}

func daemonCommand(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, os.Args[0], args...)
	cmd.Env = append(os.Environ(), daemonEnv+"=1", "HOLDFASTD_ALLOW_ANONYMOUS=true")
	return cmd
}

// wantStartupError checks that holdfastd exits with an error that contains want.
func wantStartupError(t *testing.T, want string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testserver.WaitTimeout)
	defer cancel()
	cmd := daemonCommand(ctx, append([]string{"--listen", "127.0.0.1:0"}, args...)...)
	cmd.Env = append(cmd.Env, "STATE_DIRECTORY="+newServer(t).Dir)
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 1 || !strings.Contains(string(output), want) {
		t.Errorf("holdfastd %q: %v: %s; want an error containing %q", args, err, output, want)
	}
}

// newServer returns a fixture that is removed when the test ends. Its log is shown if the test fails.
func newServer(t *testing.T) *testserver.Server {
	t.Helper()
	s, err := testserver.NewServer("holdfastd")
	must(t, err)
	t.Cleanup(func() {
		if log, err := os.ReadFile(s.Log); err == nil && t.Failed() {
			t.Logf("log of %s:\n%s", s.Addr(), log[max(0, len(log)-3000):])
		}
		s.Close()
	})
	return s
}

// A process is a holdfastd that ends with its test.
type process struct {
	*testserver.Server

	t    *testing.T
	args []string
	cmd  *exec.Cmd
}

func newDaemon(t *testing.T, args ...string) *process {
	t.Helper()
	p := &process{Server: newServer(t), t: t, args: args}
	p.Command = func() *exec.Cmd {
		p.cmd = daemonCommand(context.Background(), append([]string{"--listen", p.Addr(), "--data", p.data()}, p.args...)...)
		return p.cmd
	}
	p.Ready = func() bool { return p.status("/livez") != 0 } // a TLS listener responds with 400
	return p
}

func startDaemon(t *testing.T, args ...string) *process {
	t.Helper()
	p := newDaemon(t, args...)
	must(t, p.Start())
	return p
}

func (p *process) data() string { return filepath.Join(p.Dir, "data") }

// wipe simulates the loss of the daemon's disk.
func (p *process) wipe() {
	p.Kill()
	must(p.t, os.RemoveAll(p.data()))
}

func (p *process) stop() {
	p.t.Helper()
	must(p.t, p.Terminate())
	p.waitForExit(0)
}

func (p *process) waitForExit(want int) {
	p.t.Helper()
	waitFor(p.t, "the daemon to exit", p.Exited)
	if got := p.cmd.ProcessState.ExitCode(); got != want {
		p.t.Errorf("exit status %d, want %d", got, want)
	}
}

func (p *process) waitForLog(text string) {
	p.t.Helper()
	waitFor(p.t, "the log message "+text, func() bool { return strings.Contains(readFile(p.t, p.Log), text) })
}

func (p *process) waitHealthy() {
	p.t.Helper()
	waitFor(p.t, "/healthz to succeed", func() bool { return p.status("/healthz") == http.StatusOK })
}

var httpClient = &http.Client{Timeout: testserver.WaitTimeout}

// readResponse returns a response's status and body. The status is 0 if the request failed.
func readResponse(response *http.Response, err error) (status int, body string) {
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	data, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(data)
}

func (p *process) status(path string) int {
	status, _ := readResponse(httpClient.Get("http://" + p.Addr() + path))
	return status
}

func (p *process) get(path string) string {
	_, body := readResponse(httpClient.Get("http://" + p.Addr() + path))
	return body
}

type object = map[string]any

func (p *process) post(path string, request any) (status int, body string) {
	data, _ := json.Marshal(request)
	return readResponse(httpClient.Post("http://"+p.Addr()+path, "application/json", bytes.NewReader(data)))
}

// call posts a request and checks its status. It retries while the daemon is unexpectedly unavailable.
func (p *process) call(want int, path string, request any) (lease wire.Lease) {
	p.t.Helper()
	var status int
	var body string
	_ = testserver.WaitFor(path, func() bool {
		status, body = p.post(path, request)
		return status == want || status != 0 && status != http.StatusServiceUnavailable
	})
	if status != want {
		p.t.Fatalf("POST %s: status %d, want %d: %s", path, status, want, body)
	}
	_ = json.Unmarshal([]byte(body), &lease)
	return lease
}

// acquire obtains a lease that outlasts the test.
func (p *process) acquire(name string) wire.Lease {
	p.t.Helper()
	return p.call(http.StatusOK, "/v1/acquire", object{"name": name, "ttl_ms": 600_000, "request_id": name})
}

// wantHeld checks that a lease excludes other callers and can be renewed.
func (p *process) wantHeld(lease wire.Lease) {
	p.t.Helper()
	p.call(http.StatusLocked, "/v1/acquire", object{"name": lease.Name})
	p.call(http.StatusOK, "/v1/renew", object{"id": lease.ID})
}

// send opens a connection and writes raw text to it.
func send(t *testing.T, address, text string) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	must(t, conn.SetDeadline(time.Now().Add(testserver.WaitTimeout)))
	_, err = io.WriteString(conn, text)
	must(t, err)
	return conn
}

func receive(conn net.Conn) string {
	reply := make([]byte, 1000)
	n, _ := conn.Read(reply)
	return string(reply[:n])
}

// writeToken replaces the contents of a token file with one new token, and returns its secret.
func writeToken(t *testing.T, path string) string {
	t.Helper()
	secret, line, err := server.NewAccessToken("mia", server.RoleAdmin, "")
	must(t, err)
	writeFile(t, path, line)
	return secret
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	return string(data)
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	must(t, os.WriteFile(path, []byte(content), 0o600))
}

var (
	must    = storetest.Must
	waitFor = storetest.WaitFor
)
