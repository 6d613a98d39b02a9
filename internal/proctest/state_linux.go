package proctest

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
)

// running reports whether any thread of a process has neither stopped nor exited.
func running(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	for _, thread := range threads {
		text, _ := os.ReadFile(thread)
		if end := bytes.LastIndex(text, []byte(") ")); end > 0 && !bytes.ContainsAny(text[end:end+3], "TtZ") {
			return true
		}
	}
	return false
}
