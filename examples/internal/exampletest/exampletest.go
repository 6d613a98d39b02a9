// Package exampletest runs an example in a process of its own, so that a test can send it a signal.
package exampletest

import (
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

// runMainVariable is set in the environment of a process from [Command].
const runMainVariable = "EXAMPLETEST_RUN_MAIN"

// Main is the body of an example's TestMain. It runs the tests, or main in a process from [Command].
func Main(m *testing.M, main func()) {
	if os.Getenv(runMainVariable) != "" {
		main()
		return
	}
	m.Run()
}

// Command returns a command that runs the example with the given arguments. It is killed when the test ends.
func Command(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	executable, err := os.Executable()
	must(t, err)
	cmd := exec.CommandContext(t.Context(), executable, args...)
	cmd.Env = append(os.Environ(), runMainVariable+"=1")
	return cmd
}

// Terminate sends SIGTERM to a running command, and waits for it. The test fails if the signal has killed the process,
// which then had no chance to release its locks.
func Terminate(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	must(t, cmd.Process.Signal(syscall.SIGTERM))
	err := cmd.Wait()
	if !cmd.ProcessState.Exited() {
		t.Errorf("the program did not exit by itself: %v", err)
	}
}

// TerminateWhileConnecting runs an example whose only argument is a URL with the given scheme, and calls [Terminate]
// once it has connected. It needs no server.
func TerminateWhileConnecting(t *testing.T, scheme string) {
	t.Helper()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer func() { _ = listener.Close() }()
	must(t, listener.SetDeadline(time.Now().Add(time.Minute)))

	cmd := Command(t, scheme+"://"+listener.Addr().String())
	must(t, cmd.Start())
	conn, err := listener.Accept()
	must(t, err)
	defer func() { _ = conn.Close() }()
	Terminate(t, cmd)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
