package console

import (
	"cmp"
	"encoding/json"
	"math"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

const (
	chartPoints       = 60
	pointsPerTableRow = 5
)

// A chart is a panel with a line chart and, for accessibility, a table of its highest values.
type chart struct {
	panel
	Label string
	Data  string // a plotData in JSON
	Head  []string
	Table [][]string
}

// plotData is the input to createPlot in console.js.
type plotData struct {
	X          []int64  `json:"x"` // Unix seconds
	Lines      []series `json:"lines"`
	Unit       string   `json:"unit,omitempty"`  // "s" if the values are seconds
	Limit      float64  `json:"limit,omitempty"` // drawn as a dashed line
	LimitLabel string   `json:"limitLabel,omitempty"`
}

type series struct {
	Label string     `json:"label"`
	Kind  string     `json:"kind"` // selects the color: "held" or "warn"
	Y     []*float64 `json:"y"`    // nil where there is no data
}

// A plotter turns statistics into charts that end at the current minute.
type plotter struct {
	*locale
	stats           *monitor.Stats
	minutesPerPoint int64
}

// lastMinute returns the number of the last minute that a point covers.
func (p *plotter) lastMinute(point int) int64 {
	return p.now.Unix()/60 - int64(chartPoints-1-point)*p.minutesPerPoint
}

// sample returns, for each point, the highest known value of a metric during its minutes.
func (p *plotter) sample(metric func(monitor.Minute) float64) []*float64 {
	values := make([]*float64, chartPoints)
	for i := range values {
		for offset := range p.minutesPerPoint {
			m, found := p.stats.At(p.lastMinute(i) - offset)
			value := metric(m)
			if found && (values[i] == nil || value > *values[i]) {
				values[i] = new(math.Round(value*100) / 100)
			}
		}
	}
	return values
}

// longestWait returns the chart's minute with the longest wait.
func (p *plotter) longestWait() (peak monitor.Minute) {
	for number := p.lastMinute(-1) + 1; number <= p.lastMinute(chartPoints-1); number++ {
		if m, found := p.stats.At(number); found && m.LongestWait > peak.LongestWait {
			peak = m
		}
	}
	return peak
}

// highest formats the highest of the known values, or returns "" if there is none.
func (p *plotter) highest(values []*float64, unit string) string {
	known := slices.DeleteFunc(slices.Clone(values), func(value *float64) bool { return value == nil })
	if len(known) == 0 {
		return ""
	}
	value := *slices.MaxFunc(known, func(a, b *float64) int { return cmp.Compare(*a, *b) })
	if unit == "s" {
		return p.duration(time.Duration(value * float64(time.Second)))
	}
	return p.number(int(value))
}

// plot adds the time axis to data and returns its chart.
func (p *plotter) plot(label string, data *plotData) chart {
	c := chart{Label: label, Head: []string{p.translate("Time")}}
	for _, line := range data.Lines {
		c.Head = append(c.Head, cmp.Or(line.Label, label))
	}
	for i := range chartPoints {
		data.X = append(data.X, p.lastMinute(i)*60)
	}
	timeOf := func(minute int64) string { return time.Unix(minute*60, 0).In(p.zone).Format("15:04") }
	for from := 0; from < chartPoints; from += pointsPerTableRow {
		to := from + pointsPerTableRow
		row := []string{timeOf(p.lastMinute(from-1)+1) + "–" + timeOf(p.lastMinute(to-1))}
		for _, line := range data.Lines {
			row = append(row, p.highest(line.Y[from:to], data.Unit))
		}
		c.Table = append(c.Table, row)
	}
	encoded, _ := json.Marshal(data) // cannot fail, because all values are finite
	c.Data = string(encoded)
	return c
}
