package supervise

import (
	"os"

	"golang.org/x/sys/unix"
)

const continuousClock = unix.CLOCK_MONOTONIC_RAW // mach_continuous_time

func checkProcessTable() error {
	_, err := unix.SysctlKinfoProcSlice("kern.proc.all")
	return os.NewSyscallError("sysctl kern.proc.all", err)
}

// processTable returns all processes.
func processTable() (all []process) {
	const zombie = 5 // SZOMB in sys/proc.h
	entries, _ := unix.SysctlKinfoProcSlice("kern.proc.all")
	for i := range entries {
		p, e := &entries[i].Proc, &entries[i].Eproc
		all = append(all, process{
			pid: int(p.P_pid), parent: int(e.Ppid), group: int(e.Pgid),
			name: unix.ByteSliceToString(p.P_comm[:]), started: p.P_starttime.Nano(), zombie: p.P_stat == zombie,
		})
	}
	return all
}
