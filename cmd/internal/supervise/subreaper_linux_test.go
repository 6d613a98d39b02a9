//go:build !portable

package supervise

import (
	"strings"
	"syscall"
	"testing"
)

const subreaper = true

// Daemons are terminated too, even if they ignore SIGTERM.
func TestLeftoverDaemons(t *testing.T) {
	out := start(t, "sh", "-c", `exec $RUN -kill-after 200ms sh -c '
		setsid sleep 60 & (trap "" TERM; setsid sh -c "sleep 61; sleep 62" &); exit 3'`).wantExit(3)
	if !strings.HasPrefix(out, "leftover: ") || !strings.Contains(out, `"sleep" (pid `) {
		t.Errorf("output %q", out)
	}
}

// The command inherits ignored signals, limits, descriptors and variables unchanged.
func TestInherits(t *testing.T) {
	out := start(t, "bash", "-c", `
		trap "" HUP INT QUIT TSTP TTIN; exec 3</dev/null 9</dev/null
		export EMPTY= TWO=$'a\nb' ADDED=before; f() { echo; }; export -f f
		probe() {
			"$@" grep SigIgn /proc/self/status
			"$@" sh -c "ulimit -n; umask; pwd"
			"$@" find /proc/self/fd ! -lname "*/lock" ! -lname "/proc/*" -printf "%f "
			"$@" env | grep -v ^_= | sort
		}
		probe; echo =====; probe $RUN`).wantExit(0)
	bare, wrapped, _ := strings.Cut(out, "=====\n")
	if want := strings.Replace(bare, "ADDED=before", "ADDED=by run", 1); wrapped != want || bare == want {
		t.Errorf("got %s\nwant %s", wrapped, want)
	}
}

// Only the guard stops its parent. Otherwise the shell could see the job stop and resume it while the guard's SIGSTOP
// was still to come. The shell is needed because SIGTTIN does not stop an orphaned process group.
func TestParentDoesNotStopAheadOfGuard(t *testing.T) {
	term := onTerminal(t, "bash", "--norc", "--noprofile", "-i")
	term.waitForOutput("ready> ")
	term.send(`$RUN -extend 1h sh -c 'echo $$ >lock.pid; echo "u"p; read x'; exit` + "\n")
	run, _, _ := term.waitStarted()
	for _, s := range []syscall.Signal{syscall.SIGTSTP, syscall.SIGTTIN} {
		syscall.Kill(run, s)
		syscall.Kill(run, syscall.SIGWINCH)
		term.waitForOutput("extended")
	}
	term.send("\n")
	term.wantExit(0)
}

// As under cron, the caller's process group has no shell with job control above it, and here it has a stopped member.
// The kernel hangs up such a group when a member whose parent is outside it exits. A failed exec is such an exit, and
// comes before the guard can do anything else.
func TestCallerIsNotHungUp(t *testing.T) {
	out := start(t, "sh", "-c", `
		echo 'echo ran' >plain; echo '#!/missing' >broken; chmod +x plain broken
		sh -c 'kill -STOP $$' &
		until grep -q '^State:.T' /proc/$!/status; do sleep 0.01; done
		$RUN ./plain; $RUN ./broken 2>/dev/null; echo status $?
		kill -KILL $!`).wantExit(0)
	if want := "ran\nstatus 127\n"; out != want {
		t.Errorf("output %q, want %q", out, want)
	}
}
