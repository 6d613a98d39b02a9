//go:build linux && integration

package main

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const benchmarksPage = "docs/reference/benchmarks.md"

// updateFeatureTables replaces the table of each measured section of features on the page in the checkout at dir.
func (r *results) updateFeatureTables(dir string) error {
	for _, s := range sections {
		if s.features == nil {
			continue
		}
		pattern := regexp.MustCompile(`(?m)^\| ` + s.features.title() + ` \| Size \|.*\n(\|.*\n)*`)
		if err := r.updateTable(dir, s.name, pattern, func() string { return r.featureTable(s) }); err != nil {
			return err
		}
	}
	return nil
}

// title returns the heading of the first column of the site's table.
func (s *featureSite) title() string {
	if s.roundTrip == 0 {
		return s.store.title + " on loopback"
	}
	return fmt.Sprintf("%s, %v ms away", s.store.title, millis(s.roundTrip))
}

// updateTable replaces the table that matches pattern, if the section has been measured.
func (r *results) updateTable(dir, section string, pattern *regexp.Regexp, table func() string) error {
	if !slices.ContainsFunc(r.Cells, func(c *cell) bool { return c.Section == section }) {
		return nil
	}
	path := filepath.Join(dir, benchmarksPage)
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if !pattern.Match(page) {
		return fmt.Errorf("%s has no table that matches %v", path, pattern)
	}
	return writeFile(path, pattern.ReplaceAllLiteral(page, []byte(table())))
}

// featureTable returns a Markdown table with a row for each feature, and a column for each interface. If the store is
// not on loopback, round trips follow in parentheses.
func (r *results) featureTable(sec *section) string {
	var table strings.Builder
	fmt.Fprintf(&table, "| %s | Size |", sec.features.title())
	for _, s := range interfaces {
		fmt.Fprintf(&table, " %s |", s.title)
	}
	fmt.Fprintf(&table, "\n|%s\n", strings.Repeat("---|", 2+len(interfaces)))
	roundTrips := func(n float64) string {
		if sec.features.roundTrip == 0 || math.IsNaN(n) {
			return ""
		}
		return fmt.Sprintf(" (%.0f)", n)
	}
	usual, large := featureScales[0], featureScales[1]
	for _, f := range features {
		fmt.Fprintf(&table, "| %s%s | %s; %s %s |",
			f.title, roundTrips(float64(f.least)), formatCount(usual*f.size), formatCount(large*f.size), f.unit)
		for _, s := range interfaces {
			cells := row{results: r, id: cellID{sec.name, s.name, f.name, usual}}
			fmt.Fprintf(&table, " %s; %s%s |", cells.figure(usual, "time_ms"), cells.figure(large, "time_ms"),
				roundTrips(cells.cell(usual).median("round_trips")))
		}
		table.WriteString("\n")
	}
	return table.String()
}
