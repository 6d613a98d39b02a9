//go:build linux && integration

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const benchmarksPage = "docs/reference/benchmarks.md"

var featureTablePattern = regexp.MustCompile(`(?m)^\| Feature \| Size \|.*\n(\|.*\n)*`)

// updateFeatureTable replaces the table of features on the page in the checkout at dir, if they have been measured.
func (r *results) updateFeatureTable(dir string) error {
	return r.updateTable(dir, featuresSection, featureTablePattern, r.featureTable)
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

// featureTable returns a Markdown table with a row for each feature, and a column for each interface.
func (r *results) featureTable() string {
	var table strings.Builder
	table.WriteString("| Feature | Size |")
	for _, s := range interfaces {
		fmt.Fprintf(&table, " %s |", s.title)
	}
	fmt.Fprintf(&table, "\n|%s\n", strings.Repeat("---|", 2+len(interfaces)))
	usual, large := featureScales[0], featureScales[1]
	for _, f := range features {
		fmt.Fprintf(&table, "| %s | %s; %s %s |", f.title, formatCount(usual*f.size), formatCount(large*f.size), f.unit)
		for _, s := range interfaces {
			cells := row{results: r, id: cellID{featuresSection, s.name, f.name, usual}}
			if cells.cell(usual) == nil && cells.cell(large) == nil {
				table.WriteString(" – |")
			} else {
				fmt.Fprintf(&table, " %s; %s |", cells.figure(usual, "time_ms"), cells.figure(large, "time_ms"))
			}
		}
		table.WriteString("\n")
	}
	return table.String()
}
