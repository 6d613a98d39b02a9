//go:build linux && integration

package main

import (
	"fmt"
	"io"
	"math"
)

// The project's performance goals.
var (
	// maxGaps are in round trips.
	maxGaps = map[cellID]float64{
		{"handoff", "etcd", holdfastName, 16}:       1.6,
		{"handoff", "etcd", holdfastName, 128}:      2,
		{"handoff", "zookeeper", holdfastName, 16}:  1.6,
		{"handoff", "zookeeper", holdfastName, 128}: 1.6,
		{"handoff", "postgres", holdfastName, 16}:   3,
		{"handoff", "postgres", holdfastName, 128}:  4,
		{"handoff", "mysql", holdfastName, 16}:      3,
		{"handoff", "mysql", holdfastName, 128}:     4,
		{"handoff", "mariadb", holdfastName, 16}:    3,
		{"handoff", "mariadb", holdfastName, 128}:   4,
	}

	// maxDistantGaps are in round trips, with 16 clients in the latency section.
	maxDistantGaps = map[string]float64{"redis": 1.03, "etcd": 1.15, "zookeeper": 1.15, "mariadb": 1.5, "postgres": 2.2}

	// minPostgresRates are relative to cirello.io/pglock, by the number of goroutines.
	minPostgresRates = map[int]float64{1: 1.1, 16: 1.1, 64: 2}

	// maxSetTimes are relative to the language's peer.
	maxSetTimes = map[cellID]float64{
		{setsSection, "node", holdfastName, 10}:  2.2,
		{setsSection, "node", holdfastName, 100}: 6,
		{setsSection, "java", holdfastName, 10}:  0.33,
		{setsSection, "java", holdfastName, 100}: 0.2,
	}

	// minRates are relative to each peer.
	minRates = map[cellID]float64{
		{"loopback", "redis", holdfastName, 1}:  0.7,
		{"loopback", "redis", holdfastName, 16}: 0.8,
		{"loopback", "redis", holdfastName, 64}: 1,
	}
)

// writeGoals compares Holdfast's cells with their goals, one to a line. It omits a goal if a figure is missing.
func writeGoals(w io.Writer, r *results) {
	for _, c := range r.Cells {
		if c.Library != holdfastName {
			continue
		}
		judge := judge{w, r, c}
		judge.checkGaps()
		judge.checkCosts()
		for _, peer := range r.Cells {
			if peer.cellID == (cellID{c.Section, c.Store, peer.Library, c.Clients}) && peer != c {
				judge.checkAgainst(peer)
			}
		}
	}
}

// A judge writes the verdicts on one cell.
type judge struct {
	w       io.Writer
	results *results
	cell    *cell
}

func (j judge) checkGaps() {
	c := j.cell
	if limit, ok := maxGaps[c.cellID]; ok {
		j.atMost(limit, c.median("gap_rtt"), "the gap in round trips")
		j.atMost(0, c.median("unserved"), "the number of clients not served")
	}
	if c.Section != "latency" {
		return
	}
	if c.Clients != 16 {
		j.atMost(1.2, j.ratio("gap_rtt", holdfastName, 16), "the gap relative to 16 clients")
	} else if limit, ok := maxDistantGaps[c.Store]; ok {
		j.atMost(limit, c.median("gap_rtt"), "the gap in round trips")
	}
}

func (j judge) checkCosts() {
	switch c := j.cell; {
	case c.Section == "crowd" && c.Clients == largeCrowd:
		j.atMost(1.5, j.ratio("waiter_bytes_per_s", holdfastName, smallCrowd), "a waiter's traffic relative to a small crowd")
		j.atMost(5, j.ratio("total_cpu_pct", etcdMutexName, largeCrowd), "the CPU time relative to "+etcdMutexName)
		j.atMost(0, c.median("unserved"), "the number of waiters not served")
	case c.Section == "commit":
		j.atLeast(1.8, j.ratio("cycles_per_s", cirelloName, c.Clients), "the rate relative to "+cirelloName)
	case c.Section == "flush":
		j.atLeast(1.6, j.ratio("cycles_per_s", cirelloName, c.Clients), "the rate relative to "+cirelloName)
	case c.Section == "loopback" && c.Store == postgres.name:
		if limit, ok := minPostgresRates[c.Clients]; ok {
			j.atLeast(limit, j.ratio("cycles_per_s", cirelloName, c.Clients), "the rate relative to "+cirelloName)
		}
	case c.Section == "after-contention":
		j.atLeast(0.9, 1/j.ratio("cycles_per_s", afterContentionName, c.Clients), "the share of the rate after contention")
	case c.Section == "sets-contended":
		j.atLeast(1, j.ratio("sets_per_s", inOrderName, c.Clients), "the rate relative to "+inOrderName)
	case c.Section == "files-crowd":
		j.atMost(1, c.median("grant_ms"), "the time for a grant, in milliseconds")
	case c.Section == "service":
		j.atLeast(0.85, j.ratio("cycles_per_cpu_s", plainHTTPName, c.Clients), "the efficiency relative to "+plainHTTPName)
	}
}

// checkAgainst checks the goals that apply to every other library in the same workload.
func (j judge) checkAgainst(peer *cell) {
	c := j.cell
	ratio := func(metric string) float64 { return c.median(metric) / peer.median(metric) }
	if limit, ok := minRates[c.cellID]; ok {
		j.atLeast(limit, ratio("cycles_per_s"), "the rate relative to "+peer.Library)
	}
	if limit, ok := maxSetTimes[c.cellID]; ok {
		j.atMost(limit, ratio("cycle_ms"), "the time relative to "+peer.Library)
	}
	if c.Section == "files-contended" {
		j.atMost(0.2, ratio("wait_max_ms"), "the longest wait relative to "+peer.Library)
	}
	if c.Section == "election" {
		j.atLeast(10, 1/ratio("exit_ms"), "the speedup of a takeover after an exit")
		j.atMost(2, c.median("crash_s")-peer.median("crash_s"), "the extra delay of a takeover after a crash, in seconds")
		j.atMost(1, ratio("requests_per_min"), "the number of requests at rest relative to "+peer.Library)
	}
}

// ratio divides a metric by that of another cell in the same section and on the same store.
func (j judge) ratio(metric, library string, clients int) float64 {
	other := j.results.get(cellID{j.cell.Section, j.cell.Store, library, clients})
	return j.cell.median(metric) / other.median(metric)
}

func (j judge) atMost(limit, value float64, what string) {
	j.verdict(value <= limit, value, what, fmt.Sprint("at most ", limit))
}

func (j judge) atLeast(limit, value float64, what string) {
	j.verdict(value >= limit, value, what, fmt.Sprint("at least ", limit))
}

func (j judge) verdict(met bool, value float64, what, goal string) {
	if math.IsNaN(value) {
		return
	}
	verdict := "MISSED"
	if met {
		verdict = "met"
	}
	fmt.Fprintf(j.w, "%-6s  %v: %s is %.2f (%s)\n", verdict, j.cell.cellID, what, value, goal)
}
