//go:build linux && integration

package main

import (
	"fmt"
	"math"
	"regexp"
	"strings"
)

var fileTablePattern = regexp.MustCompile(`(?m)^\| Language \| Library \| Free lock: CPU time \|.*\n(\|.*\n)*`)

// updateFileTable replaces the table of file locks on the page in the checkout at dir, if they have been measured.
func (r *results) updateFileTable(dir string) error {
	return r.updateTable(dir, "files", fileTablePattern, r.fileTable)
}

// fileTable returns a Markdown table with a row for each library in each language.
func (r *results) fileTable() string {
	var table strings.Builder
	fmt.Fprintf(&table, "| Language | Library | Free lock: CPU time | %[1]d processes: grants a second | "+
		"%[1]d processes: longest wait | %d waiters: time per grant |\n", fileContenders, fileCrowd)
	table.WriteString("|---|---|---|---|---|---|\n")
	for _, l := range files.libraries {
		free := r.get(cellID{"files", files.name, l.name, 1})
		crowd := r.get(cellID{"files-crowd", files.name, l.name, fileCrowd})
		fmt.Fprintf(&table, "| Go | %s | %s | – | – | %s |\n",
			l.name, withUnit(free.median("client_cpu_us"), " µs"), withUnit(crowd.median("grant_ms"), " ms"))
	}
	for _, s := range fileLanguages {
		for _, l := range s.libraries {
			free := r.get(cellID{"files-apps", s.name, l.name, 1})
			contended := r.get(cellID{"files-contended", s.name, l.name, fileContenders})
			cpu := free.median("app_cpu_us")
			if l == storeClient {
				cpu += free.median("daemon_cpu_us")
			}
			fmt.Fprintf(&table, "| %s | %s | %s | %s | %s | – |\n", s.title, l.name, withUnit(cpu, " µs"),
				formatNumber(contended.median("cycles_per_s")), withUnit(contended.median("wait_max_ms"), " ms"))
		}
	}
	return table.String()
}

func withUnit(v float64, unit string) string {
	if math.IsNaN(v) {
		return "–"
	}
	return formatNumber(v) + unit
}
