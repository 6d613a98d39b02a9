//go:build linux

package main

import (
	"fmt"
	"math"
)

// The project's performance goals. The command prints its verdicts; page.md.tmpl lists the misses by hand.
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

	// minPostgresEfficiency is in cycles per CPU-second relative to the peer, by the number of goroutines.
	minPostgresEfficiency = map[int]float64{1: 0.9, 64: 0.7}

	// minRates are relative to each peer.
	minRates = map[cellID]float64{
		{"loopback", "redis", holdfastName, 1}:  0.9,
		{"loopback", "redis", holdfastName, 64}: 1,
	}
)

// printTargets compares the cells of one group with their goals.
func printTargets(cells []*cell) {
	for _, c := range cells {
		if limit, ok := maxGaps[c.cellID]; ok {
			gap := c.median("gap_rtt")
			printTarget(gap <= limit && c.median("unserved") == 0,
				"gap of %.2f round trips with %d clients (at most %v, all served)", gap, c.Clients, limit)
		}
		for _, peer := range cells {
			if c.Library == holdfastName && peer != c && peer.Clients == c.Clients {
				printPeerTargets(c, peer)
			}
		}
	}
}

func printPeerTargets(c, peer *cell) {
	if limit, ok := minRates[c.cellID]; ok {
		ratio := c.median("cycles_per_s") / peer.median("cycles_per_s")
		printTarget(ratio >= limit, "%.2f of %s's rate with %d goroutines (at least %v)",
			ratio, peer.Library, c.Clients, limit)
	}
	if c.Section == "election" {
		speedup := peer.median("exit_ms") / c.median("exit_ms")
		printTarget(speedup >= 10, "takeover after an exit %.0f times sooner (at least 10)", speedup)
		delay := c.median("crash_s") - peer.median("crash_s")
		printTarget(delay <= 2, "takeover after a crash %+.1f s later (at most 2)", delay)
		load := c.median("requests_per_min") / peer.median("requests_per_min")
		printTarget(load <= 1, "%.2f times the requests at rest (at most 1)", load)
	}
}

// printScaleTargets compares Holdfast's cells with the goals for latency, crowds, slow commits and the daemon. It omits
// a goal if a figure is missing.
func printScaleTargets(r *results) {
	for _, c := range r.Cells {
		if c.Library != holdfastName {
			continue
		}
		atMost := func(limit, value float64, what string) {
			if !math.IsNaN(value) {
				printTarget(value <= limit, "%v: %s is %.2f (at most %v)", c.cellID, what, value, limit)
			}
		}
		atLeast := func(limit, value float64, what string) {
			if !math.IsNaN(value) {
				printTarget(value >= limit, "%v: %s is %.2f (at least %v)", c.cellID, what, value, limit)
			}
		}
		ratio := func(metric, library string, clients int) float64 {
			return c.median(metric) / r.get(cellID{c.Section, c.Store, library, clients}).median(metric)
		}
		switch {
		case c.Section == "latency" && c.Clients == 16:
			if limit, ok := maxDistantGaps[c.Store]; ok {
				atMost(limit, c.median("gap_rtt"), "the gap in round trips")
			}
		case c.Section == "latency":
			atMost(1.2, ratio("gap_rtt", holdfastName, 16), "the gap relative to 16 clients")
		case c.Section == "crowd" && c.Clients == largeCrowd:
			atMost(1.5, ratio("waiter_bytes_per_s", holdfastName, smallCrowd), "a waiter's traffic relative to a small crowd")
			atMost(5, ratio("total_cpu_pct", etcdMutexName, largeCrowd), "the CPU time relative to "+etcdMutexName)
			atMost(0, c.median("unserved"), "the number of waiters not served")
		case c.Section == "commit":
			atLeast(1.8, ratio("cycles_per_s", cirelloName, c.Clients), "the rate relative to "+cirelloName)
		case c.Section == "flush":
			atLeast(1.6, ratio("cycles_per_s", cirelloName, c.Clients), "the rate relative to "+cirelloName)
		case c.Section == "loopback" && c.Store == postgres.name:
			if limit, ok := minPostgresEfficiency[c.Clients]; ok {
				atLeast(limit, ratio("cycles_per_cpu_s", cirelloName, c.Clients), "the efficiency relative to "+cirelloName)
			}
		case c.Section == "service":
			atLeast(0.85, ratio("cycles_per_cpu_s", plainHTTPName, c.Clients), "the efficiency relative to "+plainHTTPName)
		}
	}
}

func printTarget(met bool, format string, args ...any) {
	verdict := "MISSED"
	if met {
		verdict = "met"
	}
	fmt.Printf("  target %s: %s\n", verdict, fmt.Sprintf(format, args...))
}
