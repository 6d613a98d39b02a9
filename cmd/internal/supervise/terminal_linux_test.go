package supervise

import (
	"strings"
	"testing"
)

// ^C that ends the command ends the script around it, as it does without us.
func TestInterruptAbortsScript(t *testing.T) {
	for _, shell := range []string{"bash", "dash"} {
		term := onTerminal(t, shell, "-c", `for i in 1 2 3; do $RUN sh -c 'echo "u"p; sleep 60'; done; echo "went" on`)
		term.waitForOutput("up")
		term.send("\x03")
		if out := term.wantExit(130); strings.Contains(out, "went on") || strings.Count(out, "up") != 1 {
			t.Errorf("%s: %q", shell, out)
		}
	}
}

// ^C that the command handles ends nothing, and comes once each time.
func TestInterruptHandled(t *testing.T) {
	term := onTerminal(t, "bash", "-c", `$RUN sh -c '
		trap "echo got INT" INT; echo $$ >$LOCK.pid; echo up; while :; do sleep 0.01; done'; echo status $?`)
	term.waitStarted()
	for range 4 {
		term.send("\x03")
		term.waitForOutput("got INT")
	}
	term.send("\x1c") // ^\
	if out := term.wantExit(0); strings.Count(out, "got INT\r\n") != 4 || !strings.Contains(out, "status 131") {
		t.Errorf("%q", out)
	}
}

// ^Z stops the job, and bg and fg go on with it, in a shell with job control.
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
	term.waitFor("the second stop, as the job reads from the terminal", func() bool {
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

// A background job of a script survives ^C and ^\.
func TestBackgroundJob(t *testing.T) {
	term := onTerminal(t, "dash", "-c", `trap "echo script" INT QUIT
		$RUN sh -c 'echo up; until [ -e $LOCK.go ]; do sleep 0.01; done; echo survived' &
		wait; wait; : >$LOCK.go; wait`)
	term.waitForOutput("up")
	term.send("\x03")
	term.waitForOutput("script")
	term.send("\x1c")
	term.waitForOutput("script")
	term.waitForOutput("survived")
	term.wantExit(0)
}

// When the terminal is closed, the command ends, unless nohup says otherwise.
func TestHangup(t *testing.T) {
	for _, nohup := range []string{"", "nohup "} {
		term := onTerminal(t, "bash", "-c", nohup+`$RUN sh -c '
			echo started >/dev/tty; while true >/dev/tty; do sleep 0.01; done 2>/dev/null
			sleep 0.2; echo yes >$LOCK.survived'; true`)
		term.waitForOutput("started")
		term.master.Close()
		term.waitFor("the end", term.lockIsFree)
		if survived := term.read("lock.survived") != ""; survived != (nohup != "") {
			t.Errorf("%q: survived: %t", nohup, survived)
		}
	}
}
