//go:build unix

package proctest

import (
	"os"
	"syscall"
	"time"
)

// Attr returns the attributes for starting a child in a new process group, so that a SIGCONT to the test's group does
// not resume it.
func Attr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// Pause stops p and waits until that has taken effect or p has exited.
func Pause(p *os.Process) error {
	for {
		if err := p.Signal(syscall.SIGSTOP); err != nil || !running(p.Pid) {
			return err
		}
		<-time.After(time.Millisecond)
	}
}

// Resume undoes [Pause].
func Resume(p *os.Process) error { return p.Signal(syscall.SIGCONT) }

// Terminate asks p to shut down by sending SIGTERM.
func Terminate(p *os.Process) error { return p.Signal(syscall.SIGTERM) }
