//go:build unix

package main

import (
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
)

// startCandidate starts holdfast elect for the election E in a new session, as a service manager does. The terminal
// may be nil.
func (e *env) startCandidate(terminal *os.File, script string) *process {
	// If the tests run under nohup, holdfast would inherit an ignored SIGHUP. It does not inherit a caught one.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)

	cmd := exec.Command(binary, "elect", "E", "--", "sh", "-c", script)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if terminal != nil {
		cmd.Stdin = terminal
		cmd.SysProcAttr.Setctty = true
	}
	return e.launchCommand(cmd)
}

func (e *env) waitForWaiters(name string, n int) {
	e.Helper()
	e.waitFor("the waiters of "+name, func() bool {
		return strings.Count(e.start("show", name).wantExit(0), "waiting: ") == n
	})
}

const reloadableService = `trap "echo reloaded" HUP; trap "exit 0" TERM; echo leads; while :; do sleep 0.05; done`

func TestStandbySurvivesReload(t *testing.T) {
	e := newDaemonEnv(t)
	leader := e.startCandidate(nil, reloadableService)
	leader.waitForOutput("leads")
	standby := e.startCandidate(nil, "echo leads")
	e.waitForWaiters("leader/E", 1)

	for _, s := range []syscall.Signal{syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2} {
		must(t, standby.Process.Signal(s))
	}
	must(t, leader.Process.Signal(syscall.SIGHUP))
	leader.waitForOutput("reloaded")
	must(t, leader.Process.Signal(syscall.SIGTERM))
	leader.wantExit(0)
	standby.wantExit(0, "leads")
}

func TestCommandKilledByReloadIsRestarted(t *testing.T) {
	e := newFileEnv(t)
	leader := e.startCandidate(nil, "echo leads; exec sleep 600")
	leader.waitForOutput("leads")
	must(t, leader.Process.Signal(syscall.SIGHUP))
	leader.waitForOutput("status 129; campaigning again")
}
