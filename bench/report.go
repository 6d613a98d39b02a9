package main

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"
)

// job is a row of a table: goroutines of some processes that lock and unlock for a while.
type workload struct {
	name               string
	processes, callers int
	distinctLocks      bool // each caller has a name of its own
}

const (
	uncontended = iota
	distinctLocks
	oneProcess
	fourProcesses
	manyProcesses
)

var workloads = [...]workload{
	uncontended:   {"free name, µs", 1, 1, true},
	distinctLocks: {"64 names, 64 goroutines", 1, 64, true},
	oneProcess:    {"one name, 16 goroutines", 1, 16, false},
	fourProcesses: {"one name, 4 processes × 4 goroutines", 4, 4, false},
	manyProcesses: {"one name, 16 processes", 16, 1, false},
}

const page = `# Benchmarks

How quick Holdfast is beside other lock libraries and beside the bare commands of each store, and how quick it should
be. Written by %s on %s: %d cores (%s), %s. Servers and callers share the machine, and the
servers keep their data in memory. The columns of a table take turns, %d times %v each, and a figure is the median.
Compare within a row only: the machine and the hour change them all.

- **Free name**: one goroutine locks and unlocks a name that nobody else wants, on one core with the server, so that
  only work counts. Less is better. In all other rows it is the number of locks a second, and more is better.
- **64 names**: goroutines of one process have a name each.
- **One name**: all want the same name, and unlock it at once. In brackets is what the caller got who was served least,
  where 100 %% is an equal share. Goroutines of one process hand a lock of Holdfast to each other for up to 10 ms before
  the store decides again. Between processes the store decides each time.
- Columns such as "SET NX, DEL" are the cheapest commands that take a name and free it. They do not wait, renew, or
  look whose lock it is.
- **Beside the best** compares the first column with the best other library: with 2 × it locks twice as often.

Most goals that are missed ask for the speed of commands that do less. A lock of Holdfast has a fencing token, a queue,
and an owner that is checked:

- In Redis that takes scripts. The smallest two that give a token and check an owner take 85 µs, where SET NX and DEL
  take 66.
- In PostgreSQL, INSERT and DELETE with all columns that this needs take 1.2 times as long as with the name alone.
- Files: the other library tries again and again, and whoever tries more often wins. Here callers wait in order.
- The daemon: a proxy that does nothing but pass calls on takes 3.8 times as long as Redis itself with HTTP, and 2.1
  times with the protocol of Redis.
`

func header(rounds int) string {
	cpu, _ := os.ReadFile("/proc/cpuinfo")
	model := append(regexp.MustCompile(`model name\s*: (.*)`).FindStringSubmatch(string(cpu)), "", "unknown")[1]
	return fmt.Sprintf(page, "`make bench`", time.Now().Format(time.DateOnly), runtime.NumCPU(), model, runtime.Version(),
		rounds, window)
}

// measure gives the part of the page about one store.
func measure(n, rounds int) (string, error) {
	s := &stores[n]
	lockers := s.lockers()
	var table strings.Builder
	for _, l := range lockers {
		fmt.Fprint(&table, " | ", strings.TrimSpace(l.name+" "+version(l.module)))
	}
	separator := "|---" + strings.Repeat("|---:", len(lockers))
	if s.hasPeers() {
		table.WriteString(" | beside the best")
		separator += "|---:"
	}
	table.WriteString(" |\n" + separator + "|\n")
	var uncontendedSamples []sample
	srv, starts := server{stop: func() {}}, 0
	defer func() { srv.stop() }()
	for i, w := range workloads {
		if s.workloads != nil && !slices.Contains(s.workloads, i) {
			continue
		}
		t, warmUp := &task{Store: n, Callers: w.callers, DistinctLocks: w.distinctLocks}, 0
		if starts++; starts <= 2 { // the first job is done on one core
			setAffinity(starts == 1)
			next, err := s.start()
			if err != nil {
				return "", err
			}
			srv.stop()
			srv, warmUp = next, 1 // a server in Java is slow at first
		}
		t.Addr = srv.addr
		samples, err := compare(t, w.processes, warmUp, rounds)
		if err != nil {
			return "", err
		}
		if i == uncontended {
			uncontendedSamples = samples
		}
		fmt.Fprintf(&table, "| %s |", w.name)
		for _, f := range samples {
			fmt.Fprintf(&table, " %s |", f.text(&w))
		}
		table.WriteString(s.speedupCell(i, samples) + "\n")
	}
	notes := s.overheadNotes(uncontendedSamples)
	if s.measureRenewal {
		text, err := measureRenewal(&task{Store: n, Addr: srv.addr, Hold: true})
		if err != nil {
			return "", err
		}
		notes += text
	}
	if notes != "" {
		notes = "\n" + notes
	}
	return fmt.Sprintf("\n## %s\n\n|%s%s", strings.TrimSpace(s.name+" "+srv.version), &table, notes), nil
}

// besideRaw compares what a free name takes with the raw commands.
func (s *store) overheadNotes(uncontendedSamples []sample) (text string) {
	for i, target := range s.overheadTargets {
		times := uncontendedSamples[len(uncontendedSamples)-1].rate / uncontendedSamples[i].rate
		text += fmt.Sprintf("- A free name takes %.1f times as long with %s as with %s (goal: at most %v, %s).\n",
			times, s.lockers()[i].name, s.baseline.name, target, met(times <= target))
	}
	return text
}

// keep tells what it takes to keep many locks.
func measureRenewal(t *task) (string, error) {
	results, err := run(t, 1)
	if err != nil {
		return "", err
	}
	window, r := renewalWindow().Seconds(), results[0]
	share, rate := 100*r.CPU.Seconds()/window, r.Statements/window
	text := fmt.Sprintf("- To keep 10,000 locks takes %.2f %% of a core (goal: at most 1 %%, %s)", share, met(share <= 1))
	if stores[t.Store].statements != nil {
		text += fmt.Sprintf("\n  and %.0f statements a second (goal: at most 50, %s)", rate, met(rate <= 50))
	}
	return text + ".\n", nil
}

// figure is how often a library locked in a second, and the share of the caller who was served least. It is 0 if
// the library failed.
type sample struct{ rate, minShare float64 }

// compare lets the lockers take turns at a task, and gives the median of the rounds for each.
func compare(t *task, processes, warmUp, rounds int) ([]sample, error) {
	s := &stores[t.Store]
	lockers := len(s.lockers())
	all, medians := make([][]sample, lockers), make([]sample, lockers)
	for i := range (warmUp + rounds) * lockers {
		t.Locker = i % lockers
		if t.Locker > len(s.peers) && !t.DistinctLocks { // the raw commands do not wait
			continue
		}
		results, err := run(t, processes)
		if err != nil && t.Locker == 0 {
			return nil, err
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "bench: a peer failed:", err)
			continue
		}
		if i >= warmUp*lockers {
			all[t.Locker] = append(all[t.Locker], newSample(results))
		}
	}
	for i, samples := range all {
		if len(samples) > 0 {
			slices.SortFunc(samples, func(a, b sample) int { return cmp.Compare(a.rate, b.rate) })
			medians[i] = samples[len(samples)/2]
		}
	}
	return medians, nil
}

func newSample(results []result) sample {
	callers, total, minShare := 0, 0.0, math.Inf(1)
	for _, r := range results {
		for _, n := range r.Cycles {
			callers, total, minShare = callers+1, total+n, min(minShare, n)
		}
	}
	if callers == 1 {
		return sample{1 / results[0].Median.Seconds(), 1}
	}
	return sample{total / window.Seconds(), minShare * float64(callers) / total}
}

func (f sample) text(w *workload) string {
	switch {
	case f.rate == 0:
		return "–"
	case w.callers*w.processes == 1 && f.rate <= 1000:
		return thousands(1e6 / f.rate)
	case w.callers*w.processes == 1:
		return fmt.Sprintf("%.3g", 1e6/f.rate)
	case w.distinctLocks:
		return thousands(f.rate)
	}
	return fmt.Sprintf("%s (%.0f %%)", thousands(f.rate), 100*f.minShare)
}

func thousands(v float64) string {
	text := fmt.Sprintf("%.0f", v)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// compares tells whether the peers are other libraries.
func (s *store) hasPeers() bool { return len(s.peers) > 0 && s.label == "" }

// beside compares Holdfast with the best peer, and with the goal.
func (s *store) speedupCell(workload int, samples []sample) string {
	if !s.hasPeers() {
		return ""
	}
	best := 0.0
	for _, f := range samples[1 : 1+len(s.peers)] {
		best = max(best, f.rate)
	}
	if best == 0 { // all failed
		return " – |"
	}
	ratio := samples[0].rate / best
	text := fmt.Sprintf(" %.2f ×", ratio)
	if target := s.speedupTargets[workload]; target > 0 {
		text += fmt.Sprintf(", goal %v: %s", target, met(ratio >= target))
	}
	return text + " |"
}

func met(ok bool) string {
	if ok {
		return "met"
	}
	return "**missed**"
}

// version is that of a module that this program is built with.
func version(module string) string {
	info, _ := debug.ReadBuildInfo()
	for _, m := range info.Deps {
		if m.Path == module {
			return strings.TrimPrefix(m.Version, "v")
		}
	}
	return ""
}
