//go:build linux && integration

package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

const resultsFile = "bench/results.json"

// results is everything needed to render the report.
type results struct {
	Machine  machine
	Settings settings
	Modules  []string // the peers' paths and versions
	Cells    []*cell

	// Updates describes the latest filtered run of each section that has had one since the run that Machine describes.
	Updates map[string]machine `json:",omitempty"`
}

// machineOf describes the latest run of a section.
func (r *results) machineOf(section string) machine {
	if m, ok := r.Updates[section]; ok {
		return m
	}
	return r.Machine
}

func loadResults(dir string) (*results, error) {
	data, err := os.ReadFile(filepath.Join(dir, resultsFile))
	if err != nil {
		return nil, err
	}
	r := &results{}
	return r, json.Unmarshal(data, r)
}

func (r *results) save(dir string) error {
	data, err := json.MarshalIndent(r, "", "\t")
	if err != nil {
		return err
	}
	return writeFile(filepath.Join(dir, resultsFile), append(data, '\n'))
}

// get returns the cell with the given ID, or nil.
func (r *results) get(id cellID) *cell {
	if i := slices.IndexFunc(r.Cells, func(c *cell) bool { return c.cellID == id }); i >= 0 {
		return r.Cells[i]
	}
	return nil
}

// put adds or replaces a cell.
func (r *results) put(c *cell) {
	if old := r.get(c.cellID); old != nil {
		*old = *c
	} else {
		r.Cells = append(r.Cells, c)
	}
}

// noteUpdate records that a filtered run on m has replaced cells of the section.
func (r *results) noteUpdate(section string, m machine) {
	if m == r.Machine {
		return
	}
	if r.Updates == nil {
		r.Updates = map[string]machine{}
	}
	r.Updates[section] = m
}

// A sample maps metric names to values. A name ends in its unit, unless the metric is a count.
type sample map[string]float64

// A cell holds the samples of one measurement, or the reason why it failed.
type cell struct {
	cellID

	Date    string   `json:",omitempty"` // a filtered run replaces only some cells of a section
	Server  string   `json:",omitempty"` // product and version
	Samples []sample `json:",omitempty"`
	Error   string   `json:",omitempty"`
}

// add records the outcome of a job. One failure invalidates the cell.
func (c *cell) add(s sample, err error) {
	if err != nil {
		c.Samples, c.Error = nil, err.Error()
		return
	}
	for metric, v := range s {
		s[metric] = math.Round(v*1000) / 1000
	}
	c.Samples = append(c.Samples, s)
}

// median returns the median of a metric, or NaN if the cell is nil or lacks it.
func (c *cell) median(metric string) float64 { return quantile(c.values(metric), 0.5) }

// values returns the metric of each sample that has it. The cell may be nil.
func (c *cell) values(metric string) []float64 {
	if c == nil {
		return nil
	}
	var values []float64
	for _, s := range c.Samples {
		if v, ok := s[metric]; ok {
			values = append(values, v)
		}
	}
	return values
}

func (c *cell) summary() string {
	if c.Error != "" {
		return "FAILED: " + c.Error
	}
	var fields []string
	for _, metric := range slices.Sorted(maps.Keys(c.Samples[0])) {
		fields = append(fields, fmt.Sprintf("%s=%s", metric, formatNumber(c.median(metric))))
	}
	return strings.Join(fields, " ")
}

// quantile returns the q-quantile by the nearest-rank method, or NaN if there are no values.
func quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return math.NaN()
	}
	return slices.Sorted(slices.Values(values))[int(math.Ceil(q*float64(len(values))))-1]
}

// formatNumber returns v with thousands separators and at least two significant digits.
func formatNumber(v float64) string {
	switch {
	case math.IsNaN(v):
		return "–"
	case v >= 9.95:
		return formatCount(int(math.Round(v)))
	case v >= 1:
		return strconv.FormatFloat(v, 'f', 1, 64)
	}
	return strconv.FormatFloat(v, 'g', 2, 64)
}

func formatCount(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", formatCount(n/1000), n%1000)
}

func writeFile(path string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o644)
}
