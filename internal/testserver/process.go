// Package testserver runs servers for tests and benchmarks. Each is a child process with a loopback port and a
// temporary directory, and is killed when the test process exits. Subpackages provide the individual fixtures.
package testserver

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-go/holdfast/internal/proctest"
)

// WaitTimeout limits every wait. It is generous so that tests pass on a busy machine.
const WaitTimeout = time.Minute

// ErrExited means that a server exited before it was ready, for example because its port was in use.
var ErrExited = errors.New("server exited")

// Process is a restartable server process. It is safe for concurrent use.
type Process struct {
	// Log is the file that receives the server's output. Startup errors include its last lines.
	Log string

	mu     sync.Mutex
	cmd    *exec.Cmd
	exited chan struct{}
}

// Start runs cmd unless the process is already running.
func (p *Process) Start(cmd *exec.Cmd) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd != nil && !p.hasExited() {
		return nil
	}
	log, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close() //nolint:errcheck // the child has its own descriptor
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = proctest.Attr()
	killWithParent(cmd.SysProcAttr)
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // the log has the details
		close(exited)
	}()
	p.cmd, p.exited = cmd, exited
	return nil
}

// hasExited reports whether the process has exited. The caller must hold mu.
func (p *Process) hasExited() bool {
	// Windows reports that signal 0 is unsupported, but only while the process is running.
	if err := p.cmd.Process.Signal(syscall.Signal(0)); err == nil || errors.Is(err, errors.ErrUnsupported) {
		return false
	}
	<-p.exited
	return true
}

// WaitReady polls until ready returns true. On a timeout, it kills the process.
func (p *Process) WaitReady(ready func() bool) error {
	p.mu.Lock()
	exited := p.exited
	p.mu.Unlock()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(WaitTimeout); time.Now().Before(end); {
		select {
		case <-exited:
			p.Kill()
			return fmt.Errorf("%w: %s", ErrExited, p.logTail())
		case <-tick.C:
			if ready() {
				return nil
			}
		}
	}
	p.Kill()
	return fmt.Errorf("server did not become ready: %s", p.logTail())
}

func (p *Process) logTail() []byte {
	text, _ := os.ReadFile(p.Log)
	const maxLen = 4000
	return text[max(0, len(text)-maxLen):]
}

// Kill sends SIGKILL and waits for the process to exit.
func (p *Process) Kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd != nil {
		_ = p.cmd.Process.Kill()
		<-p.exited
		p.cmd = nil
	}
}

// Exited reports whether the process has exited or was never started.
func (p *Process) Exited() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cmd == nil || p.hasExited()
}

// Signal sends sig if the process is running.
func (p *Process) Signal(sig syscall.Signal) error {
	return p.control(func(process *os.Process) error { return process.Signal(sig) })
}

// Terminate asks the process to shut down, with SIGTERM or Ctrl-Break. It does not wait.
func (p *Process) Terminate() error { return p.control(proctest.Terminate) }

// Pause stops every thread of the process until resume is called.
func (p *Process) Pause() (resume func()) {
	_ = p.control(proctest.Pause)
	return func() { _ = p.control(proctest.Resume) }
}

func (p *Process) control(action func(*os.Process) error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return nil
	}
	return action(p.cmd.Process)
}

// WaitFor polls until ok returns true, for at most [WaitTimeout].
func WaitFor(what string, ok func() bool) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(WaitTimeout); !ok(); <-tick.C {
		if time.Now().After(end) {
			return errors.New("timed out waiting for " + what)
		}
	}
	return nil
}
