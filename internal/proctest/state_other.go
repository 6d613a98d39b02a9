//go:build unix && !linux

package proctest

import (
	"bytes"
	"os/exec"
	"strconv"
)

// running reports whether a process has neither stopped nor exited.
func running(pid int) bool {
	state, err := exec.Command("ps", "-o", "state=", "-p", strconv.Itoa(pid)).Output()
	return err == nil && !bytes.ContainsAny(state, "TZ")
}
