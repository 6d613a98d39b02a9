//go:build linux

package main

import "fmt"

// The project's performance goals. They appear in the command's output but not on the page.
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

func printTarget(met bool, format string, args ...any) {
	verdict := "MISSED"
	if met {
		verdict = "met"
	}
	fmt.Printf("  target %s: %s\n", verdict, fmt.Sprintf(format, args...))
}
