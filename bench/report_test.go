//go:build linux && integration

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestRenderReplacesOnlyTheTableOfFeatures(t *testing.T) {
	dir := t.TempDir()
	page := filepath.Join(dir, benchmarksPage)
	const before, after = "| Language |\n|---|\n\n", "\nNotes.\n\n| Store |\n|---|\n"
	if err := writeFile(page, []byte(before+"| Redis, 1 ms away | Size |\n|---|---|\n| stale |\n"+after)); err != nil {
		t.Fatal(err)
	}
	r := &results{Cells: []*cell{
		{cellID: cellID{"features-redis", "go", "set", 1}, Samples: []sample{{"time_ms": 12, "round_trips": 4}}},
		{cellID: cellID{"features-redis", "go", "set", 10}, Error: "wrong result"},
	}}
	if err := r.save(dir); err != nil {
		t.Fatal(err)
	}
	if err := render(dir); err != nil {
		t.Fatal(err)
	}
	got, _ := os.ReadFile(page)
	const row = "| Set of locks (3) | 10; 100 names | 12; failed (4) | –; – |"
	measured, _, _, _ := lookUp(r.Cells[0].cellID)
	if string(got) != before+r.featureTable(measured)+after || !strings.Contains(string(got), row) {
		t.Errorf("the page lacks %q, or has changed outside the table:\n%s", row, got)
	}
}

func TestRenderIncompleteResults(t *testing.T) {
	r := &results{Settings: settings{Duration: 2 * time.Second}, Cells: []*cell{
		{cellID: cellID{"handoff", "redis", holdfastName, 16}, Error: "timed out"},
		{cellID: cellID{"handoff", "etcd", holdfastName, 16}, Samples: []sample{{"gap_rtt": 2.5, "unserved": 0}}},
		{
			cellID:  cellID{"handoff", "redis", "redsync", 16},
			Date:    "2029-12-30",
			Samples: []sample{{"gap_rtt": 1.26, "wait_p99_ms": 1050, "wait_max_ms": 2001, "unserved": 1}},
		},
		{
			cellID:  cellID{"loopback", "redis", "redsync", 1},
			Samples: []sample{{"cycles_per_s": 500}, {"cycles_per_s": 90}, {"cycles_per_s": 100}},
		},
	}}
	r.noteUpdate("handoff", machine{Date: "2030-01-02"})
	dir := t.TempDir()
	if err := r.save(dir); err != nil {
		t.Fatal(err)
	}
	if err := render(dir); err != nil {
		t.Fatal(err)
	}
	report, _ := os.ReadFile(filepath.Join(dir, reportFile))
	text := strings.Join(strings.Fields(string(report)), " ")
	for _, want := range []string{
		"16 Redis Holdfast failed", "16 Redis redsync 1.3 1 > 2,001 1,050 2029-12-30", "100 ±10%",
		"== handoff == Latest run: {Date:2030-01-02",
		"MISSED handoff etcd Holdfast 16: the gap in round trips is 2.50 (at most 1.6)",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the report does not contain %q:\n%s", want, report)
		}
	}
}
