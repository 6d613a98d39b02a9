//go:build darwin || (linux && portable)

package supervise

import (
	"syscall"
	"testing"
)

const subreaper = false

// A process that has left the group is killed even after SIGTERM has made it an orphan.
func TestDescendantInAnotherSession(t *testing.T) {
	j := start(t, "sh", "-c", `exec $RUN -kill-after 200ms sh -c '$SETSID sh -c "trap : TERM; echo up
		while :; do sleep 1; done" & wait'`)
	j.waitForOutput("up")
	_ = j.Process.Signal(syscall.SIGWINCH)
	j.wantExit(143)
}
