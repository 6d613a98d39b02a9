package supervise

import (
	"bytes"
	"errors"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const continuousClock = unix.CLOCK_BOOTTIME

func checkProcessTable() error {
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) {
		return errors.New("/proc is not mounted or belongs to another PID namespace")
	}
	return nil
}

// processTable returns all processes.
func processTable() (all []process) {
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			if p, ok := readProcess(pid); ok {
				all = append(all, p)
			}
		}
	}
	return all
}

// readProcess parses /proc/PID/stat, which begins with "pid (name) state". The name may contain parentheses.
func readProcess(pid int) (p process, ok bool) {
	const state, parent, group, started = 0, 1, 2, 19 // fields after the name; see proc_pid_stat(5)
	b, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	end := bytes.LastIndexByte(b, ')')
	fields := strings.Fields(string(b[end+1:]))
	if end < 0 || len(fields) <= started {
		return p, false
	}
	p.pid, p.zombie = pid, fields[state] == "Z"
	_, p.name, _ = strings.Cut(string(b[:end]), "(")
	p.parent, _ = strconv.Atoi(fields[parent])
	p.group, _ = strconv.Atoi(fields[group])
	p.started, _ = strconv.ParseInt(fields[started], 10, 64)
	return p, true
}
