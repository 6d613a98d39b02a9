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

// now reads a clock that is the same in all processes and runs on while the machine is suspended.
func now() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &t)
	return time.Duration(t.Nano())
}

type process struct {
	pid  int
	name string
}

// descendants lists the processes below this one.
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

// readProcess reads "pid (name) state parent …"; the name may hold anything, also a parenthesis.
func readProcess(pid int) (name string, parent int) {
	b, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if end := bytes.LastIndexByte(b, ')'); end > 0 {
		_, _ = fmt.Sscanf(string(b[end+1:]), " %s %d", new(string), &parent)
		_, name, _ = strings.Cut(string(b[:end]), "(")
	}
	return name, parent
}

// signalAll sends signals to all, and returns their names.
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

// A killer kills all descendants of this process, in sweeps, as they may start others meanwhile.
type killer struct {
	notify    func(event, text string)
	startedAt time.Duration
	stuck     bool
}

// sweep kills what is there now.
func (k *killer) sweep() {
	if k.startedAt == 0 {
		k.startedAt = now()
	}
	names := signalAll(descendants(), syscall.SIGKILL)
	if names != "" && !k.stuck && now()-k.startedAt > time.Second {
		k.stuck = true
		k.notify("stuck", "cannot kill "+names+": the lock is kept until this ends")
	}
}

// pause is how long to wait before the next sweep.
func (k *killer) sweepInterval() time.Duration {
	if k.stuck {
		return 100 * time.Millisecond
	}
	return 2 * time.Millisecond
}
