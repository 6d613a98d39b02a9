//go:build linux

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestRenderIncompleteResults(t *testing.T) {
	r := &results{Settings: settings{Duration: 2 * time.Second}, Cells: []*cell{
		{cellID: cellID{"handoff", "redis", holdfastName, 16}, Error: "timed out"},
		{
			cellID:  cellID{"handoff", "redis", "redsync", 16},
			Samples: []sample{{"gap_rtt": 1.26, "wait_p99_ms": 1050, "wait_max_ms": 2001, "unserved": 1}},
		},
		{
			cellID:  cellID{"loopback", "redis", "redsync", 1},
			Samples: []sample{{"cycles_per_s": 500}, {"cycles_per_s": 90}, {"cycles_per_s": 100}},
		},
	}}
	r.noteUpdate("crowd", machine{Date: "2030-01-02"})
	dir := t.TempDir()
	if err := r.save(dir); err != nil {
		t.Fatal(err)
	}
	if err := render(dir); err != nil {
		t.Fatal(err)
	}
	text, _ := os.ReadFile(filepath.Join(dir, "reference", "benchmarks.md"))
	for _, want := range []string{
		"**Holdfast** | failed |", "| redsync | 1.3 | – | 1,050 | > 2,000 | 1 |", "100 ±10%", "`crowd` on 2030-01-02",
	} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the page does not contain %q", want)
		}
	}
}
