//go:build linux && integration

package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// machine describes where and when the benchmarks ran.
type machine struct {
	Date, Commit    string
	CPU, Go         string
	Cores           int
	FlushMillis     float64 // the median time to write and flush a block
	RoundTripMillis float64 // the median round trip through an idle relay
}

func describeMachine(s settings) (machine, error) {
	m := machine{Date: time.Now().Format(time.DateOnly), CPU: runtime.GOARCH, Go: runtime.Version()}
	m.Cores = runtime.NumCPU()
	commit, _ := exec.Command("git", "rev-parse", "--short=8", "HEAD").Output() // empty outside a Git checkout
	m.Commit = strings.TrimSpace(string(commit))
	info, _ := os.ReadFile("/proc/cpuinfo")
	if match := regexp.MustCompile(`model name\s*: (.*)`).FindSubmatch(info); match != nil {
		m.CPU = string(match[1])
	}
	file, err := os.CreateTemp(s.DataDir, "flush")
	if err != nil {
		return m, err
	}
	block := make([]byte, 4096)
	m.FlushMillis, err = medianMillis(200, func() error {
		_, err := file.Write(block)
		return errors.Join(err, syscall.Fdatasync(int(file.Fd())))
	})
	if err := errors.Join(err, file.Close(), os.Remove(file.Name())); err != nil {
		return m, err
	}
	m.RoundTripMillis, err = measureRoundTrip(s.RTT, 201)
	return m, err
}

// medianMillis calls f n times and returns its median duration.
func medianMillis(n int, f func() error) (float64, error) {
	times := make([]float64, n)
	for i := range times {
		start := time.Now()
		if err := f(); err != nil {
			return 0, err
		}
		times[i] = millis(time.Since(start))
	}
	return quantile(times, 0.5), nil
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// usage is the CPU time consumed in a period.
type usage struct {
	start, end time.Time
	process    time.Duration
	servers    time.Duration
	machine    time.Duration // all processes, including the servers
}

func (u usage) elapsed() time.Duration { return u.end.Sub(u.start) }

// percent returns cpu as a percentage of one core.
func (u usage) percent(cpu time.Duration) float64 { return 100 * float64(cpu) / float64(u.elapsed()) }

// observe waits for d and returns the usage during that time. It returns early if it receives an error.
func observe(d time.Duration, failed <-chan error) (usage, error) {
	return measureUsage(func() error { return sleep(d, failed) })
}

func sleep(d time.Duration, failed <-chan error) error {
	select {
	case err := <-failed:
		return err
	case <-time.After(d):
		return nil
	}
}

// measureUsage returns the usage during a call to f.
func measureUsage(f func() error) (usage, error) {
	servers := serverCPUTime() // first and last, because it takes CPU time itself
	process, idle, err := cpuTimes()
	if err != nil {
		return usage{}, err
	}
	u := usage{start: time.Now()}
	if err := f(); err != nil {
		return u, err
	}
	u.end = time.Now()
	processAfter, idleAfter, err := cpuTimes()
	u.process = processAfter - process
	u.servers = serverCPUTime() - servers
	u.machine = max(u.process, time.Duration(runtime.NumCPU())*u.elapsed()-(idleAfter-idle))
	return u, err
}

// tick is the unit of the times in /proc.
const tick = 10 * time.Millisecond

// serverCPUTime returns the CPU time of a worker's servers, which are the other descendants of its parent.
func serverCPUTime() time.Duration {
	// Fields after the name; see proc_pid_stat(5). The times include those of children that have exited.
	const parentField, firstTimeField, lastTimeField = 1, 11, 14
	children := map[string][]string{}
	ticks := map[string]int{}
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		stat, _ := os.ReadFile(path)
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		pid := filepath.Base(filepath.Dir(path))
		if len(fields) <= lastTimeField || pid == strconv.Itoa(os.Getpid()) {
			continue
		}
		parent := fields[parentField]
		children[parent] = append(children[parent], pid)
		for _, field := range fields[firstTimeField : lastTimeField+1] {
			n, _ := strconv.Atoi(field)
			ticks[pid] += n
		}
	}
	total := 0
	for queue := children[strconv.Itoa(os.Getppid())]; len(queue) > 0; queue = queue[1:] {
		total += ticks[queue[0]]
		queue = append(queue, children[queue[0]]...)
	}
	return time.Duration(total) * tick
}

// cpuTimes returns this process's CPU time and the total idle time of all cores.
func cpuTimes() (process, idle time.Duration, err error) {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		return 0, 0, err
	}
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, 0, err
	}
	var skip, idleTicks, ioWaitTicks int64
	_, err = fmt.Sscanf(string(stat), "cpu %d %d %d %d %d", &skip, &skip, &skip, &idleTicks, &ioWaitTicks)
	return time.Duration(r.Utime.Nano() + r.Stime.Nano()), time.Duration(idleTicks+ioWaitTicks) * tick, err
}
