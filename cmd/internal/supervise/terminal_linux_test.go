package supervise

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// A Ctrl-C that kills the command also aborts the enclosing script.
func TestInterruptAbortsScript(t *testing.T) {
	for _, shell := range []string{"bash", "sh"} {
		term := onTerminal(t, shell, "-c", `for i in 1 2 3; do $RUN sh -c 'echo "u"p; read x'; done; echo "went" on`)
		term.waitForOutput("up")
		term.send("\x03")
		if out := term.wantExit(130); strings.Contains(out, "went on") || strings.Count(out, "up") != 1 {
			t.Errorf("%s: %q", shell, out)
		}
	}
}

// A command that handles Ctrl-C keeps running and receives one signal per key press.
func TestInterruptHandled(t *testing.T) {
	term := onTerminal(t, "bash", "-c", `$RUN sh -c 'trap "exit 131" QUIT
		trap "echo got INT" INT; echo $$ >$LOCK.pid; echo up; while :; do sleep 0.01; done'; echo status $?`)
	term.waitStarted()
	for range 4 {
		term.send("\x03")
		term.waitForOutput("got INT")
	}
	term.send("\x1c") // Ctrl-\
	if out := term.wantExit(0); strings.Count(out, "got INT\r\n") != 4 || !strings.Contains(out, "status 131") {
		t.Errorf("%q", out)
	}
}

// Ctrl-Z stops the job, and bg and fg resume it.
func TestJobControl(t *testing.T) {
	term := onTerminal(t, "bash", "--norc", "--noprofile", "-i")
	term.waitForOutput("ready> ")
	term.send(`$RUN sh -c 'echo "u"p; while read x; do echo "read" $x; done'` + "\n")
	term.waitForOutput("up")
	term.send("\x1a")
	term.waitForOutput("Stopped")
	term.waitForOutput("ready> ")
	if term.lockIsFree() {
		t.Error("the lock is free while the job is stopped")
	}
	term.send("bg\n")
	term.waitFor("the job to stop on terminal input", func() bool {
		term.send("jobs\n")
		term.waitForOutput("ready> ")
		return strings.Count(term.read("output"), "Stopped") > 1
	})
	term.send("fg\n")
	term.send("one\n")
	term.waitForOutput("read one")
	term.send("\x04")
	term.waitForOutput("ready> ")
	term.send("exit\n")
	term.wantExit(0)
}

// A script's background job survives SIGINT and SIGQUIT from the terminal.
func TestBackgroundJob(t *testing.T) {
	// A signal interrupts the script's wait, unless it arrives between two of them.
	term := onTerminal(t, "sh", "-c", `trap "echo script" INT QUIT
		$RUN sh -c 'echo up; until [ -e $LOCK.go ]; do sleep 0.01; done; echo survived' &
		until wait; do :; done`)
	term.waitForOutput("up")
	term.send("\x03")
	term.waitForOutput("script")
	term.send("\x1c")
	term.waitForOutput("script")
	storetest.Must(t, os.WriteFile(filepath.Join(term.dir, "lock.go"), nil, 0o600))
	term.waitForOutput("survived")
	term.wantExit(0)
}

// Closing the terminal terminates the command, except under nohup.
func TestHangup(t *testing.T) {
	for _, nohup := range []string{"", "nohup "} {
		term := onTerminal(t, "bash", "-c", nohup+`$RUN sh -c '
			echo started >/dev/tty; while true >/dev/tty; do sleep 0.01; done 2>/dev/null
			sleep 0.2; echo yes >$LOCK.survived'; true`)
		term.waitForOutput("started")
		term.master.Close()
		term.waitFor("the lock to be free", term.lockIsFree)
		if survived := term.read("lock.survived") != ""; survived != (nohup != "") {
			t.Errorf("%q: survived: %t", nohup, survived)
		}
	}
}

// The command can read the terminal even from a pipeline, and the script can read it afterward.
func TestTerminalIsShared(t *testing.T) {
	for _, pipe := range []string{"", "| cat"} {
		term := onTerminal(t, "sh", "-c", `$RUN sh -c 'read x; echo command $x' `+pipe+`; read x; echo script $x`)
		term.send("one\ntwo\n")
		term.waitForOutput("command one")
		term.waitForOutput("script two")
		term.wantExit(0)
	}
}

// Another program in the pipeline, such as a pager, keeps the terminal, and Ctrl-C still reaches the command.
func TestPipeline(t *testing.T) {
	term := onTerminal(t, "bash", "-c", `$RUN sh -c 'echo; exec sleep 600' | (read; exec sed "s/^/pager /" /dev/tty)`)
	term.send("one\n")
	term.waitForOutput("pager one")
	term.send("\x03")
	term.wantExit(130)
}

// Ctrl-Z also stops a command that responds to it with SIGSTOP, as a nested run does, and an enclosing script.
func TestJobControlNested(t *testing.T) {
	for _, outer := range []string{"$RUN env LOCK=$LOCK.inner", `sh -c '"$@"; true' sh`} {
		term := onTerminal(t, "bash", "--norc", "--noprofile", "-i")
		term.waitForOutput("ready> ")
		term.send(outer + ` $RUN sh -c 'echo $$ >lock.pid; echo "u"p; read x; echo "read" $x'` + "\n")
		run, _, _ := term.waitStarted()
		term.send("\x1a")
		term.waitFor("the inner run to stop", func() bool { // the shell waits only for the script
			stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", run))
			return strings.Contains(string(stat), ") T")
		})
		term.waitForOutput("Stopped")
		term.waitForOutput("ready> ")
		term.send("fg; exit\none\n")
		term.waitForOutput("read one")
		term.wantExit(0)
	}
}

// Ctrl-Z and Ctrl-C work while only descendants are left.
func TestTerminalWhileWaitingForDescendants(t *testing.T) {
	term := onTerminal(t, "bash", "--norc", "--noprofile", "-i")
	term.waitForOutput("ready> ")
	term.send(`$RUN -wait sh -c '(` + awaitCommandExit + `; echo "u"p; exec sleep 600) &'` + "\n")
	term.waitForOutput("up")
	term.send("\x1a")
	term.waitForOutput("Stopped")
	term.waitForOutput("ready> ")
	if term.lockIsFree() {
		t.Error("the lock is free while the job is stopped")
	}
	term.send("fg\n")
	term.waitForOutput("sleep 600")
	term.waitFor("the lock to be free", func() bool {
		term.send("\x03") // the first may reach the shell, before it has handed over the terminal
		return term.lockIsFree()
	})
}
