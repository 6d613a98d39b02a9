//go:build linux

package main

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/history"
)

// A result is the outcome of one run.
type result struct {
	history.Report

	Spec   spec
	Commit string // of the checkout, if the result is saved
	Err    string // why the run could not be completed, if so
}

// verdict summarizes the result in a few words.
func (r result) verdict() string {
	var reasons []string
	if r.Err != "" {
		reasons = append(reasons, "incomplete")
	}
	for _, v := range r.Violations {
		if !slices.Contains(reasons, string(v.Kind)) {
			reasons = append(reasons, string(v.Kind))
		}
	}
	if len(reasons) == 0 {
		return "pass"
	}
	return "FAIL: " + strings.Join(reasons, ", ")
}

// failure returns nil if the run passed. Otherwise the error shows how to repeat the run and, for each fault, the first
// few violations of each kind.
func (r result) failure() error {
	if r.Err == "" && len(r.Violations) == 0 {
		return nil
	}
	lines := []string{fmt.Sprintf("%v: %d violations; repeat with: go run ./integration/chaos %s",
		r.Spec, len(r.Violations), r.Spec.flags())}
	if r.Err != "" {
		lines = append(lines, r.Err)
	}
	shown := map[string]int{}
	for _, v := range r.Violations {
		group := fmt.Sprint(v.Kind, v.Fault)
		if shown[group]++; shown[group] <= 3 {
			lines = append(lines, v.String())
		}
	}
	return errors.New(strings.Join(lines, "\n"))
}

// summarize describes the violations and the outage during one of the run's faults.
func (r result) summarize(f *history.Fault, outage history.Outage) string {
	during := func(violations []history.Violation) string {
		elsewhere := func(v history.Violation) bool { return v.Fault != f }
		return safetyCounts(slices.DeleteFunc(slices.Clone(violations), elsewhere))
	}
	return fmt.Sprintf("%s: violations %s, unavoidable %s, outage %s, after promotion %s",
		f.Name, during(r.Violations), during(r.Unavoidable), seconds(outage.Longest), seconds(outage.AfterPromotion))
}

// A row holds the cells of one line of the results table. The first two identify the run.
type row = []string

// header names the columns. docs/reference/fault-tests.md explains them.
var header = row{
	"Topology", "Stage", "TTL", "Holds", "Faults", "Violations", "Unavoidable", "Lost locks",
	"Minority outage", "After promotion", "Longest outage", "Commit", "Seed", "Result",
}

func (r result) row() row {
	return row{
		r.Spec.Topology, r.Spec.stage().name, r.Spec.TTL.String(), strconv.Itoa(r.Holds), strconv.Itoa(r.Faults),
		safetyCounts(r.Violations), safetyCounts(r.Unavoidable), strconv.Itoa(r.LostLocks),
		seconds(r.MinorityOutage), seconds(r.PromotionOutage), seconds(r.LongestOutage),
		cmp.Or(r.Commit, "–"), strconv.FormatUint(r.Spec.Seed, 10), r.verdict(),
	}
}

func safetyCounts(violations []history.Violation) string {
	return fmt.Sprintf("%d / %d / %d", history.Count(violations, history.Overlap),
		history.Count(violations, history.TokenRegression), history.Count(violations, history.LostUpdate))
}

func seconds(d time.Duration) string {
	if d == 0 {
		return "–"
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}

// mergeRows adds a row for each result, replacing any existing row with the same topology and stage.
func mergeRows(rows []row, results ...result) []row {
	compare := func(a, b row) int { return cmp.Or(cmp.Compare(a[0], b[0]), cmp.Compare(a[1], b[1])) }
	for _, r := range results {
		added := r.row()
		rows = slices.DeleteFunc(rows, func(old row) bool { return compare(old, added) == 0 })
		rows = append(rows, added)
	}
	slices.SortFunc(rows, compare)
	return rows
}

// printTable prints the results in aligned columns.
func printTable(results []result) error {
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, strings.Join(header, "\t"))
	for _, r := range mergeRows(nil, results...) {
		fmt.Fprintln(table, strings.Join(r, "\t"))
	}
	return table.Flush()
}

// saveResult merges a result into a CSV file, which it creates if necessary.
func saveResult(path string, r result) error {
	saved, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	rows, err := csv.NewReader(bytes.NewReader(saved)).ReadAll()
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	if len(rows) > 0 {
		if !slices.Equal(rows[0], header) {
			return fmt.Errorf("%s is not a table of results: give -write a new file", path)
		}
		rows = rows[1:]
	}
	rows = mergeRows(rows, r)
	var table bytes.Buffer
	if err := csv.NewWriter(&table).WriteAll(slices.Insert(rows, 0, header)); err != nil {
		return err
	}
	return os.WriteFile(path, table.Bytes(), 0o644)
}
