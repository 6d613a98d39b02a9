//go:build integration

package clients_test

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// Java reaches a private daemon with code of its own instead of its HTTP client, so it repeats scenarios that way.
func TestJavaScenariosThroughPrivateDaemon(t *testing.T) {
	rows := []scenarioRow{
		{name: "LargeBodies", run: largeBodies},
		{name: "InterruptedRelease", run: interruptedRelease},
		{name: "ShutdownHook", run: shutdownHook},
		{name: "KilledWithChild", run: killedWithChild},
		{name: "CanceledWait", run: canceledWait},
		{name: "TerminatedWaiter", run: terminatedWaiter},
		{name: "Close", run: closeClient},
		{name: "CrowdAtDescriptorLimit", run: crowdAtPrivateDescriptorLimit},
	}
	if tier.IsLong() {
		rows = append(rows, scenarios...) // those that name their daemons run as usual
	}
	private := *java
	private.connectsToStore = true
	runScenarios(t, &private, rows, concurrencyAlone)
}

// pathWithDaemon returns an entry for the environment that lets a program find holdfastd.
func pathWithDaemon() string { return "PATH=" + buildDir + ":" + os.Getenv("PATH") }

// The request does not fit into the socket's buffer, and the response has no declared length.
func largeBodies(s *scenario) {
	d := s.connect()
	result := strings.Repeat("订单", 1<<20)
	d.enter("once", s.key)
	d.call(success, "return", fields{"result": result})
	if d.call(success, "once", s.key).Result != result {
		s.Error("the replay differs from the result")
	}
}

// An interrupt closes a channel that blocks, and so would lose the release.
func interruptedRelease(s *scenario) {
	d := s.connect()
	d.call(success, "acquire", s.lock)
	d.call(success, "release", fields{"interrupted": true})
	s.expectContenders(0, 0)
}

func crowdAtPrivateDescriptorLimit(s *scenario) { outlastDescriptorLimit(s, s.connect()) }

// startShutdown runs Shutdown.java in a process group of its own, until it holds the lock. It takes no commands.
func startShutdown(t *testing.T) (s *scenario, app *privateApp) {
	t.Helper()
	s = newASCIIScenario(t)
	argv, err := java.build()
	must(t, err)
	tmp, err := os.MkdirTemp(buildDir, "")
	must(t, err)
	cmd := exec.Command(argv[0], argv[1:len(argv)-1]...)
	cmd.Args = append(cmd.Args, "Shutdown", s.name)
	cmd.Env = append(os.Environ(), "HOLDFAST_STORE="+sharedStoreURL(), "TMPDIR="+tmp, pathWithDaemon())
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, writer, err := os.Pipe()
	must(t, err)
	cmd.Stdout, cmd.Stderr = writer, writer
	must(t, cmd.Start())
	writer.Close()
	t.Cleanup(func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // includes the child
		cmd.Wait()
		stdout.Close()
	})
	must(t, stdout.SetReadDeadline(time.Now().Add(testserver.WaitTimeout)))
	d := &driver{t: t, process: cmd.Process, stdin: stdin, replies: bufio.NewReader(stdout)}
	app = &privateApp{driver: d, tmp: tmp}
	app.expectLine("holding")
	return s, app
}

func (d *driver) expectLine(want string) {
	d.t.Helper()
	if line, err := d.replies.ReadString('\n'); line != want+"\n" {
		d.t.Fatalf("output = %q, %v; want %q", line, err, want)
	}
}

// Java cannot start the daemon in a process group of its own, so it gets the signals that the application does.
func shutdownHook(s *scenario) {
	s, app := startShutdown(s.T)
	pid := app.onlyDaemon()
	must(s.T, syscall.Kill(-app.process.Pid, syscall.SIGTERM))
	app.expectLine("stopping")
	s.expectContenders(1, 0)
	s.equal("daemon during the shutdown", app.onlyDaemon(), pid)
	_, err := fmt.Fprintln(app.stdin)
	must(s.T, err)
	app.expectLine("released")
	s.expectContenders(0, 0)
	app.awaitNothingLeft()
}

func killedWithChild(s *scenario) {
	_, app := startShutdown(s.T)
	app.onlyDaemon()
	must(s.T, app.process.Kill())
	app.awaitNothingLeft()
}
