//go:build integration && !portable

package supervise

import (
	"strings"
	"testing"
)

// As PID 1, the process reaps unrelated orphans and exits on SIGTERM.
func TestPID1(t *testing.T) {
	j := start(t, "unshare", "-rpf", "--mount-proc", "sh", "-c", `
		(for i in 1 2 3 4 5 6 7 8 9; do (true &); done; : >$LOCK.done) &
		exec $RUN sh -c '
			until [ -e $LOCK.done ] && ! grep -q "^State:.Z" /proc/[0-9]*/status; do sleep 0.01; done
			echo clean; kill -TERM 1; sleep 60; true'`)
	j.waitForOutput("clean")
	if _ = j.Wait(); j.ProcessState.ExitCode() != 143 {
		t.Error(j.ProcessState)
	}
}

func TestNoProc(t *testing.T) {
	out := start(t, "unshare", "-rm", "sh", "-c", "mount -t tmpfs none /proc; exec $RUN echo started").wantExit(70)
	if !strings.Contains(out, "/proc is not mounted") {
		t.Errorf("output %q", out)
	}
}
