package main

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/holdfast-go/holdfast/bench/internal/page"
)

// A workload is one table row: a number of processes, each with goroutines that lock and unlock in a loop.
type workload struct {
	name               string
	processes, callers int
	distinctLocks      bool // each goroutine uses a different lock
}

const (
	uncontended = iota
	distinctLocks
	oneProcess
	fourProcesses
	manyProcesses
)

var workloads = [...]workload{
	uncontended:   {"uncontended, µs", 1, 1, true},
	distinctLocks: {"64 locks, 64 goroutines", 1, 64, true},
	oneProcess:    {"one lock, 16 goroutines", 1, 16, false},
	fourProcesses: {"one lock, 4 processes × 4 goroutines", 4, 4, false},
	manyProcesses: {"one lock, 16 processes", 16, 1, false},
}

const introduction = `## Latency and throughput

These tables compare Holdfast with other lock libraries and with each store's bare commands, over loopback. The
libraries take turns, for %d runs of %v each, and every figure is the median.

%s

- **Uncontended** is the time for one goroutine to acquire and release a free lock. It shares one core with the server,
  so the figure reflects CPU cost. Lower is better. All other rows show acquisitions per second, and higher is better.
- **64 locks**: each goroutine of one process uses a different lock.
- **One lock**: all callers compete for one lock and release it immediately. The percentage is the least-served caller's
  share, where 100%% is perfectly fair. Holdfast passes a lock between the goroutines of a process for up to 10 ms
  before it returns to the store. Between processes, every hand-off goes through the store.
- Baseline columns such as "SET NX, DEL" are the cheapest commands that take and free a lock. They do not wait, renew,
  or check ownership.
- **vs. fastest peer** is Holdfast's rate divided by that of the fastest other library.

Most missed targets are comparisons with commands that do less. A Holdfast lock has a fencing token, a queue and an
ownership check:

- On Redis these require scripts. The smallest pair of scripts that issues a token and checks the owner takes 85 µs,
  compared with 66 µs for SET NX and DEL.
- On PostgreSQL, each acquire and release also locks and reads the queue.
- With files, the other library favors whichever caller retries most often, whereas Holdfast serves waiters in order.
- For the daemon, a proxy that only forwards calls already takes 3.8 times as long as direct Redis access over HTTP, and
  2.1 times as long over the Redis protocol (RESP).
`

// measure runs the workloads of stores[n] and returns the results as Markdown.
func measure(n, rounds int) (string, error) {
	s := &stores[n]
	lockers := s.lockers()
	var table strings.Builder
	for _, l := range lockers {
		fmt.Fprint(&table, " | ", strings.TrimSpace(l.name+" "+version(l.module)))
	}
	separator := "|---" + strings.Repeat("|---:", len(lockers))
	if s.hasPeers() {
		table.WriteString(" | vs. fastest peer")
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
		if starts++; starts <= 2 { // the first workload runs on one core, so restart the server for the second
			setAffinity(starts == 1)
			next, err := s.start()
			if err != nil {
				return "", err
			}
			srv.stop()
			srv, warmUp = next, 1 // a JVM needs a warm-up round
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
	return fmt.Sprintf("\n### %s\n\n|%s%s", strings.TrimSpace(s.name+" "+srv.version), &table, notes), nil
}

// overheadNotes compares the uncontended latencies with the baseline.
func (s *store) overheadNotes(uncontendedSamples []sample) (text string) {
	for i, target := range s.overheadTargets {
		times := uncontendedSamples[len(uncontendedSamples)-1].rate / uncontendedSamples[i].rate
		text += fmt.Sprintf("- An uncontended cycle takes %.1f times as long with %s as with %s (target: at most %v, %s).\n",
			times, s.lockers()[i].name, s.baseline.name, target, page.Verdict(times <= target))
	}
	return text
}

// measureRenewal reports the cost of holding 10,000 locks.
func measureRenewal(t *task) (string, error) {
	results, err := run(t, 1)
	if err != nil {
		return "", err
	}
	window, r := renewalWindow().Seconds(), results[0]
	share, rate := 100*r.CPU.Seconds()/window, r.Statements/window
	text := fmt.Sprintf("- Renewing 10,000 locks uses %.2f%% of a core (target: at most 1%%, %s)",
		share, page.Verdict(share <= 1))
	if stores[t.Store].statements != nil {
		text += fmt.Sprintf("\n  and %.0f statements per second (target: at most 50, %s)",
			rate, page.Verdict(rate <= 50))
	}
	return text + ".\n", nil
}

// A sample is a library's cycles per second and the least-served caller's fraction of an equal share. It is zero if
// the library failed.
type sample struct{ rate, minShare float64 }

// compare runs the task with each locker in turn and returns the median sample for each.
func compare(t *task, processes, warmUp, rounds int) ([]sample, error) {
	s := &stores[t.Store]
	lockers := len(s.lockers())
	all, medians := make([][]sample, lockers), make([]sample, lockers)
	for i := range (warmUp + rounds) * lockers {
		t.Locker = i % lockers
		if t.Locker > len(s.peers) && !t.DistinctLocks { // the baseline cannot wait for a lock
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
	return fmt.Sprintf("%s (%.0f%%)", thousands(f.rate), 100*f.minShare)
}

func thousands(v float64) string {
	text := fmt.Sprintf("%.0f", v)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// hasPeers reports whether the other columns are competing libraries.
func (s *store) hasPeers() bool { return len(s.peers) > 0 && s.label == "" }

// speedupCell returns the table cell that compares Holdfast with the fastest peer and with the target.
func (s *store) speedupCell(workload int, samples []sample) string {
	if !s.hasPeers() {
		return ""
	}
	best := 0.0
	for _, f := range samples[1 : 1+len(s.peers)] {
		best = max(best, f.rate)
	}
	if best == 0 { // every peer failed
		return " – |"
	}
	ratio := samples[0].rate / best
	text := fmt.Sprintf(" %.2f ×", ratio)
	if target := s.speedupTargets[workload]; target > 0 {
		text += fmt.Sprintf(", target %v: %s", target, page.Verdict(ratio >= target))
	}
	return text + " |"
}

// version returns the version of a module linked into this program, or "" if there is none.
func version(module string) string {
	info, _ := debug.ReadBuildInfo()
	for _, m := range info.Deps {
		if m.Path == module {
			return strings.TrimPrefix(m.Version, "v")
		}
	}
	return ""
}
