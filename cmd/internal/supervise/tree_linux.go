package supervise

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// now reads a clock that is shared by all processes and keeps advancing while the machine is suspended.
func now() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &t)
	return time.Duration(t.Nano())
}

type process struct {
	pid  int
	name string
}

// descendants returns all descendants of this process.
func descendants() []process {
	entries, _ := os.ReadDir("/proc")
	children := map[int][]process{}
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			name, parent := readProcess(pid)
			children[parent] = append(children[parent], process{pid, name})
		}
	}
	found := children[os.Getpid()]
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].pid]...)
	}
	return found
}

// readProcess parses /proc/PID/stat, which begins with "pid (name) state parent". The name may contain parentheses.
func readProcess(pid int) (name string, parent int) {
	b, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if end := bytes.LastIndexByte(b, ')'); end > 0 {
		_, _ = fmt.Sscanf(string(b[end+1:]), " %s %d", new(string), &parent)
		_, name, _ = strings.Cut(string(b[:end]), "(")
	}
	return name, parent
}

// signalAll sends the signals to each process and returns a human-readable list of the processes.
func signalAll(all []process, signals ...syscall.Signal) string {
	var names []string
	for _, p := range all {
		for _, s := range signals {
			_ = syscall.Kill(p.pid, s)
		}
		names = append(names, fmt.Sprintf("%q (pid %d)", p.name, p.pid))
	}
	if more := len(names) - 10; more > 0 {
		names = append(names[:10], fmt.Sprintf("%d more", more))
	}
	return strings.Join(names, ", ")
}

// A killer kills all descendants of this process. It may take several sweeps, because they can fork in the meantime.
type killer struct {
	notify    func(event, text string)
	startedAt time.Duration
	stuck     bool
}

// sweep kills the current descendants, and reports any that are still alive after a second.
func (k *killer) sweep() {
	if k.startedAt == 0 {
		k.startedAt = now()
	}
	names := signalAll(descendants(), syscall.SIGKILL)
	if names != "" && !k.stuck && now()-k.startedAt > time.Second {
		k.stuck = true
		k.notify("stuck", "cannot kill "+names+"; keeping the lock until they exit")
	}
}

// sweepInterval returns how long to wait before the next sweep.
func (k *killer) sweepInterval() time.Duration {
	if k.stuck {
		return 100 * time.Millisecond
	}
	return 2 * time.Millisecond
}
