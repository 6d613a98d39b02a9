package supervise

import (
	"fmt"
	"strings"
	"time"
)

// A process is an entry in the system's process table. Windows sets only pid and name.
type process struct {
	pid, parent, group int
	name               string
	started            int64 // distinguishes processes that have had the same ID
	zombie             bool
}

// describe returns a human-readable list of processes.
func describe(all []process) string {
	var names []string
	for _, p := range all {
		names = append(names, fmt.Sprintf("%q (pid %d)", p.name, p.pid))
	}
	if more := len(names) - 10; more > 0 {
		names = append(names[:10], fmt.Sprintf("%d more", more))
	}
	return strings.Join(names, ", ")
}

// A killer kills all processes in a tree. It may take several sweeps, because they can fork in the meantime.
type killer struct {
	tree      *tree
	notify    func(event, text string)
	startedAt time.Duration
	stuck     bool
}

// sweep kills the current descendants, and reports any that are still alive after a second.
func (k *killer) sweep() {
	if k.startedAt == 0 {
		k.startedAt = now()
	}
	names := describe(k.tree.kill())
	if names != "" && !k.stuck && now()-k.startedAt > time.Second {
		k.stuck = true
		k.notify("stuck", "cannot kill "+names+"; waiting for them, but they may outlast the lock")
	}
}

// sweepInterval returns how long to wait before the next sweep.
func (k *killer) sweepInterval() time.Duration {
	if k.stuck {
		return 100 * time.Millisecond
	}
	return 2 * time.Millisecond
}
