//go:build linux || darwin

package supervise

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

func TestStatus(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		storetest.Must(t, os.WriteFile(path, []byte(text), 0o700))
		return path
	}
	for _, c := range []struct {
		command string
		code    int
		output  string
	}{
		{"true", 0, ""},
		{"sh -c 'exit 255'", 255, ""},
		{"sh -c 'kill -INT $$'", 130, ""},
		{"sh -c 'kill -ABRT $$'", 134, ""},
		{"sh -c 'kill -USR1 $$'", 128 + int(syscall.SIGUSR1), ""},
		{"sh -c 'kill -KILL $$'", 137, ""},
		{"no-such-program", 127, "run: no-such-program: command not found\n"},
		{"/no/such/program", 127, "run: /no/such/program: command not found\n"},
		{"/etc/passwd", 126, "run: /etc/passwd: cannot execute: permission denied\n"},
		{write("dos", "#!/bin/sh\r\n"), 127, "run: " + dir + `/dos: its interpreter "/bin/sh\r" does not exist` + "\n"},
		{write("plain", "echo $1\n") + " word", 0, "word\n"},
		{write("odd", "#!/etc\n"), 126, "run: " + dir + "/odd: cannot execute: permission denied\n"},
		// A descendant that is about to exit is allowed to finish.
		{"bash -c 'exec > >(sleep 0.01; cat); echo last'", 0, "last\n"},
	} {
		if got := start(t, "sh", "-c", "exec $RUN "+c.command).wantExit(c.code); got != c.output {
			t.Errorf("%s: output %q, want %q", c.command, got, c.output)
		}
	}
}

// No descendant survives, whichever process is killed.
func TestKill(t *testing.T) {
	for i, victim := range []string{"run", "guard", "command"} {
		t.Run(victim, func(t *testing.T) {
			orphan := "sleep 600"
			if subreaper {
				orphan = "$SETSID " + orphan
			}
			j := start(t, "sh", "-c", `exec $RUN -kill-after 100ms sh -c '
				(`+orphan+` &); (trap "" TERM; sleep 60 &); echo $$ >$LOCK.pid; echo up; sleep 60; true'`)
			run, guard, command := j.waitStarted()
			_ = syscall.Kill([]int{run, guard, command}[i], syscall.SIGKILL)
			j.waitFor("the lock to be free", j.lockIsFree)
			if out := j.wantExit(137); strings.Contains(out, "guard: ") != (victim == "guard") {
				t.Errorf("output %q", out)
			}
		})
	}
}

// The command receives SIGTERM, and SIGKILL after KillAfter.
func TestTerminate(t *testing.T) {
	t.Parallel()
	j := start(t, "sh", "-c", `exec $RUN -kill-after 3s sh -c '
		trap "echo got TERM" TERM; echo up; while :; do sleep 0.01; done'`)
	j.waitForOutput("up")
	_ = j.Process.Signal(syscall.SIGWINCH)
	if out := j.wantExit(137); strings.Count(out, "got TERM") != 1 || strings.Contains(out, "expired") {
		t.Errorf("output %q", out)
	}
}

// The deadline is enforced even if the parent is stopped.
func TestDeadline(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, stop := range map[string]bool{"running": false, "stopped": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// The command must get to run its trap in the last 30% of this time.
			j := start(t, "sh", "-c", `exec $RUN -extend 7s sh -c '
				trap "echo got TERM" TERM; echo up; while :; do sleep 0.01; done'`)
			j.waitForOutput("up")
			_ = j.Process.Signal(syscall.SIGWINCH)
			j.waitForOutput("extended")
			if stop {
				_ = j.Process.Signal(syscall.SIGSTOP)
			}
			if out := j.wantExit(137); !strings.HasSuffix(out, "got TERM\nexpired\n") {
				t.Errorf("output %q", out)
			}
		})
	}
}

// awaitCommandExit is a shell command that makes a subshell wait until its parent, the command, has been reaped.
const awaitCommandExit = `while kill -0 $$ 2>/dev/null; do sleep 0.01; done`

// Whatever would terminate the command also terminates the descendants that it has left running.
func TestWaitForDescendantsEnds(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		flags  string
		signal syscall.Signal
		want   string
	}{
		"lost lock": {"", syscall.SIGWINCH, "got TERM"},
		"deadline":  {"-extend 1s", syscall.SIGWINCH, "expired"},
		"SIGINT":    {"", syscall.SIGINT, "got TERM"},
		"SIGTERM":   {"", syscall.SIGTERM, "got TERM"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			j := start(t, "sh", "-c", `exec $RUN -wait `+tt.flags+` sh -c '(trap "echo got TERM; exit" TERM
				`+awaitCommandExit+`; echo up; while :; do sleep 0.01; done) & exit 3'`)
			j.waitForOutput("up")
			_ = j.Process.Signal(tt.signal)
			if out := j.wantExit(3); !strings.Contains(out, tt.want) {
				t.Errorf("output %q does not contain %q", out, tt.want)
			}
		})
	}
}

// The command receives each signal exactly once, however it was sent.
func TestSignalsOnce(t *testing.T) {
	t.Parallel()
	for how, targets := range map[string]func(run, guard, command int) []int{
		"alone":        func(run, _, _ int) []int { return []int{run} },
		"to the group": func(run, _, _ int) []int { return []int{-run} },
		"as timeout":   func(run, _, _ int) []int { return []int{run, -run} },
		"to each":      func(run, guard, command int) []int { return []int{run, guard, command} },
	} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			j := start(t, "sh", "-c", `exec $RUN sh -c 'trap "echo INT" INT; trap "echo HUP" HUP; trap "exit 3" TERM
				echo $$ >$LOCK.pid; echo up; while :; do sleep 0.01; done'`)
			run, guard, command := j.waitStarted()
			for s, text := range map[syscall.Signal]string{syscall.SIGINT: "INT", syscall.SIGHUP: "HUP"} {
				for _, pid := range targets(run, guard, command) {
					_ = syscall.Kill(pid, s)
				}
				j.waitForOutput(text)
			}
			_ = j.Process.Signal(syscall.SIGTERM) // arrives after any duplicate
			if out := j.wantExit(3); strings.Count(out, "INT") != 1 || strings.Count(out, "HUP") != 1 {
				t.Errorf("output %q", out)
			}
		})
	}
}

// As in a shell, only a file that can be seen in a directory of PATH counts as found.
func TestUnsearchableDirectoryInPath(t *testing.T) {
	dir := t.TempDir()
	private := filepath.Join(dir, "private")
	loop := filepath.Join(dir, "loop") // cannot be searched even by root
	err := errors.Join(
		os.Mkdir(private, 0),
		os.Symlink(loop, loop),
		os.WriteFile(filepath.Join(dir, "text"), nil, 0o600),
		os.WriteFile(filepath.Join(dir, "program"), nil, 0o700),
	)
	storetest.Must(t, err)
	t.Setenv("PATH", private+":"+loop+":"+dir)
	for name, want := range map[string]int{
		"program":         0,
		"text":            StatusNotExecutable,
		"missing":         StatusNotFound,
		"private":         StatusNotFound,
		private:           StatusNotExecutable,
		loop + "/program": StatusNotExecutable,
	} {
		got := 0
		err := Check([]string{name})
		if e, ok := errors.AsType[*Error](err); ok {
			got = e.Status
		}
		if got != want {
			t.Errorf("Check(%q) has status %d (%v), want %d", name, got, err, want)
		}
	}
}
