//go:build integration

package clients_test

import (
	"bufio"
	"encoding/json"
	"io"
	"maps"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// fields are the members of a JSON object.
type fields map[string]any

// A reply is a line of a driver's output.
type reply struct {
	Token   uint64 `json:"token,string"`
	Result  any    `json:"result"`
	Error   string `json:"error"`
	Message string `json:"message"`
	Holder  string `json:"holder"`
	Code    string `json:"code"`
	Status  int    `json:"status"`
}

// success is the value of reply.Error for a command that succeeded.
const success = ""

// A driver is a process that operates a client library. README.md describes its protocol.
type driver struct {
	t       *testing.T
	lang    *language
	process *os.Process
	stdin   io.Writer
	stdout  *os.File
	replies *bufio.Reader
}

// startupSlots keeps interpreters that are starting from starving the ones that must renew a lease.
var startupSlots = make(chan struct{}, 2)

// startDriver starts a driver and opens its client with the given options.
func startDriver(t *testing.T, lang *language, options fields) *driver {
	t.Helper()
	argv, err := lang.build()
	must(t, err)
	startupSlots <- struct{}{}
	defer func() { <-startupSlots }()

	cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), "no_proxy=", "NO_PROXY=")
	for _, name := range []string{"http_proxy", "https_proxy", "all_proxy", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"} {
		cmd.Env = append(cmd.Env, name+"="+unreachableURL)
	}
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, writer, err := os.Pipe()
	must(t, err)
	cmd.Stdout, cmd.Stderr = writer, t.Output()
	must(t, cmd.Start())
	writer.Close()
	t.Cleanup(func() {
		cmd.Wait()
		stdout.Close()
	})
	d := &driver{t, lang, cmd.Process, stdin, stdout, bufio.NewReader(stdout)}
	d.call(success, "open", options)
	return d
}

// send writes a command. Later arguments override earlier ones.
func (d *driver) send(op string, args ...fields) {
	d.t.Helper()
	command := fields{"op": op}
	for _, arg := range args {
		maps.Copy(command, arg)
	}
	must(d.t, json.NewEncoder(d.stdin).Encode(command))
}

func (d *driver) receive() (r reply) {
	d.t.Helper()
	must(d.t, d.stdout.SetReadDeadline(time.Now().Add(testserver.WaitTimeout)))
	line, err := d.replies.ReadBytes('\n')
	must(d.t, err)
	if err := json.Unmarshal(line, &r); err != nil {
		d.t.Fatalf("invalid reply %q: %v", line, err)
	}
	return r
}

// expect reads a reply, which must have the given kind of error.
func (d *driver) expect(kind string) reply {
	d.t.Helper()
	r := d.receive()
	if r.Error != kind {
		d.t.Fatalf("reply = %+v, want error %q", r, kind)
	}
	return r
}

// call sends a command and expects a reply.
func (d *driver) call(kind, op string, args ...fields) reply {
	d.t.Helper()
	d.send(op, args...)
	return d.expect(kind)
}

// pause stops the process until resume is called.
func (d *driver) pause() (resume func()) {
	d.t.Helper()
	must(d.t, d.process.Signal(syscall.SIGSTOP))
	_, err := syscall.Wait4(d.process.Pid, nil, syscall.WUNTRACED, nil)
	must(d.t, err)
	return func() { must(d.t, d.process.Signal(syscall.SIGCONT)) }
}

// keepHolding checks that the lease stays valid for the given time.
func (d *driver) keepHolding(duration time.Duration) {
	d.t.Helper()
	tick := time.Tick(250 * time.Millisecond)
	for end := time.Now().Add(duration); time.Now().Before(end); {
		<-tick
		if d.lang.manualRenewal {
			d.call(success, "refresh")
		}
		d.call(success, "check")
	}
}

// awaitLoss waits until the client reports that the lease is lost.
func (d *driver) awaitLoss() {
	d.t.Helper()
	if d.lang.manualRenewal {
		waitFor(d.t, "the loss", func() bool {
			d.send("refresh")
			return d.receive().Error == "lost"
		})
	} else {
		d.call(success, "await_loss")
	}
	d.call("lost", "check")
}
