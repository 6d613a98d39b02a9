//go:build linux

package main

import (
	"bytes"
	_ "embed"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"text/template"
)

//go:embed page.md.tmpl
var pageTemplate string

// render generates the page and its charts from the results saved under dir.
func render(dir string) error {
	r, err := loadResults(dir)
	if err != nil {
		return err
	}
	t, err := template.New("page").Funcs(template.FuncMap{
		"number":  formatNumber,
		"count":   formatCount,
		"join":    strings.Join,
		"handoff": handoffWindow, "loopback": loopbackWindow,
		"latency": latencyWindow, "commit": commitWindow, "service": serviceWindow,
	}).Parse(pageTemplate)
	if err != nil {
		return err
	}
	var text bytes.Buffer
	p := page{r}
	if err := t.Execute(&text, p); err != nil {
		return err
	}
	for _, c := range charts {
		svg, err := c.draw(p.Rows(c.section))
		if err != nil {
			return err
		}
		if err := writeFile(filepath.Join(dir, "images", c.file), svg); err != nil {
			return err
		}
	}
	return writeFile(filepath.Join(dir, "reference", "benchmarks.md"), text.Bytes())
}

// A page is the template's view of the results.
type page struct{ *results }

// Rows returns a row for each library on each store in the section.
func (p page) Rows(section string) []row {
	var rows []row
	for _, g := range allGroups() {
		for _, id := range g.cells {
			if id.Section == section && id.Clients == g.section.clients[0] {
				rows = append(rows, row{p.results, id, g.store.title})
			}
		}
	}
	return rows
}

// Servers returns the products and versions that were measured.
func (p page) Servers() []string {
	var servers []string
	for _, c := range p.Cells {
		if c.Server != "" && !slices.Contains(servers, c.Server) {
			servers = append(servers, c.Server)
		}
	}
	return servers
}

// A row is the cells of one library on one store, which differ in the number of clients.
type row struct {
	results *results
	id      cellID
	Store   string
}

func (r row) cell(clients int) *cell {
	r.id.Clients = clients
	return r.results.get(r.id)
}

func (r row) library() string {
	return strings.Replace(r.id.Library, holdfastName+"/", holdfastName+", mode=", 1)
}

// Library returns the library's name in Markdown.
func (r row) Library() string {
	if r.id.isHoldfast() {
		return "**" + r.library() + "**"
	}
	return r.library()
}

// Get returns the medians of the metrics as table columns.
func (r row) Get(clients int, metrics ...string) string {
	c := r.cell(clients)
	columns := make([]string, len(metrics))
	for i, metric := range metrics {
		columns[i] = formatNumber(c.median(metric))
		switch {
		case c != nil && c.Error != "":
			columns[i] = "failed"
		case c != nil && metric == "unserved":
			columns[i] = formatCount(int(c.median(metric)))
		case strings.HasPrefix(metric, "wait_") && c.median("unserved") > 0 && c.median(metric) == c.median("wait_max_ms"):
			columns[i] = "> " + formatNumber(millis(handoffWindow(r.results.Settings.Duration, clients)))
		}
	}
	return strings.Join(columns, " | ")
}

// Rate returns the median cycles per second, and the samples' median absolute deviation from it.
func (r row) Rate(clients int) string {
	const metric = "cycles_per_s"
	text, c := r.Get(clients, metric), r.cell(clients)
	if c == nil || len(c.Samples) < 3 {
		return text
	}
	var deviations []float64
	for _, s := range c.Samples {
		deviations = append(deviations, math.Abs(s[metric]/c.median(metric)-1))
	}
	return fmt.Sprintf("%s ±%.0f%%", text, 100*quantile(deviations, 0.5))
}
