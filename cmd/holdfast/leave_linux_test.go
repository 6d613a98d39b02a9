package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// startSurvivor returns the part of a script that starts a process in the background, and waits until that is running.
// Unlike ssh, the process keeps all the descriptors that it inherits. The launcher is setsid for one that detaches.
func startSurvivor(launcher string) string {
	return launcher + ` sh -c 'echo $$ >pid.new; mv pid.new pid; exec sleep 600' & until [ -e pid ]; do sleep 0.01; done;`
}

// survivor returns the ID of the process that startSurvivor has started, and arranges to kill it after the test.
func (e *env) survivor() int {
	e.Helper()
	file := filepath.Join(e.dir, "pid")
	text, err := os.ReadFile(file)
	must(e, err)
	must(e, os.Remove(file))
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	must(e, err)
	survivor, err := os.FindProcess(pid) // which goes on referring to that process if its ID is reused
	must(e, err)
	e.Cleanup(func() { _ = survivor.Kill() })
	return pid
}

// hasEnded reports whether a process is gone or a zombie.
func hasEnded(pid int) bool {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	return err != nil || strings.Contains(string(stat), ") Z ")
}

func TestLeaveDescendants(t *testing.T) {
	forEachStore(t, func(e *env) {
		for _, command := range []string{"run", "cron --one-host", "cron --one-host --once-per day"} {
			for _, launcher := range []string{"setsid", "env"} {
				args := strings.Fields(command + " --leave-descendants L -- sh -c")
				output := e.start(append(args, startSurvivor(launcher)+"exit 3")...).wantExit(3)
				pid := e.survivor()
				e.start("run", "--wait", "0", "L", "--", "true").wantExit(0)
				if hasEnded(pid) || strings.Contains(output, "leftover") {
					e.Errorf("%s has terminated the process from %s: %s", command, launcher, output)
				}
			}
		}
	})
}

func TestInterruptedRunLeavesNoDescendants(t *testing.T) {
	t.Parallel()
	// The command exits normally when it is told to stop, and its child ignores the request.
	work := "trap '' TERM;" + startSurvivor("env") +
		"trap 'exit 0' TERM USR1; echo $HOLDFAST_FENCING_TOKEN up; sleep 600 & wait"
	send := func(s syscall.Signal) func(*env, *process) {
		return func(e *env, p *process) { must(e, p.Process.Signal(s)) }
	}
	tests := map[string]struct {
		flags     string
		interrupt func(*env, *process)
		status    int
	}{
		"Terminated": {interrupt: send(syscall.SIGTERM)},
		"Signaled":   {interrupt: send(syscall.SIGUSR1)},
		"Killed":     {interrupt: send(syscall.SIGKILL), status: 137},
		"AtMost":     {flags: "--at-most 3s", interrupt: func(*env, *process) {}, status: 79},
		"Lost": {flags: "--ttl 6s", status: 77, interrupt: func(e *env, p *process) {
			e.start("break", "--token", strings.Fields(p.text())[0], "L").wantExit(0)
		}},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			e := newDaemonEnv(t)
			args := strings.Fields("run --leave-descendants --kill-after 100ms " + test.flags + " L -- sh -c")
			p := e.start(append(args, work)...)
			p.waitForOutput("up")
			pid := e.survivor()
			test.interrupt(e, p)
			p.wantExit(test.status)
			e.waitFor("the background process to end", func() bool { return hasEnded(pid) })
		})
	}
}

func TestKilledCommandLeavesNoDescendants(t *testing.T) {
	e := newFileEnv(t)
	e.start("run", "--leave-descendants", "L", "--", "sh", "-c", startSurvivor("env")+"kill -9 $$").wantExit(137)
	if !hasEnded(e.survivor()) {
		t.Error("the background process is still running")
	}
}

func TestLeftoverMessageNamesOnlyFlagsThatApply(t *testing.T) {
	e := newFileEnv(t)
	e.start("run", "L", "--", "sh", "-c", "sleep 600 & false").wantExit(1, "--wait-descendants", "--leave-descendants")
	output := e.start("elect", "L", "--", "sh", "-c", "sleep 600 &").wantExit(0, "--wait-descendants")
	if strings.Contains(output, "--leave-descendants") {
		t.Errorf("elect advises a flag that it lacks: %s", output)
	}
	e.start("run", "--wait-descendants", "--leave-descendants", "L", "--", "true").wantExit(exitUsage)
}
