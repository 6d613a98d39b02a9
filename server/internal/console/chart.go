package console

import (
	"cmp"
	"encoding/json"
	"math"
	"strconv"
	"time"

	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

const (
	chartPoints       = 60
	pointsPerTableRow = 5
)

// A chart is a panel with a line chart and, for accessibility, a table of its values.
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
	Zone       int      `json:"zone"`            // minutes east of UTC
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

// plot adds the time axis to data and returns its chart.
func (p *plotter) plot(label string, data *plotData) chart {
	c := chart{Label: label, Head: []string{p.translate("Time")}}
	for _, line := range data.Lines {
		c.Head = append(c.Head, cmp.Or(line.Label, label))
	}
	for i := range chartPoints {
		data.X = append(data.X, p.lastMinute(i)*60)
	}
	for i := pointsPerTableRow - 1; i < chartPoints; i += pointsPerTableRow {
		row := make([]string, len(c.Head))
		row[0] = time.Unix(data.X[i], 0).In(p.zone).Format("15:04")
		for j, line := range data.Lines {
			if line.Y[i] != nil {
				row[j+1] = strconv.FormatFloat(*line.Y[i], 'f', -1, 64)
			}
		}
		c.Table = append(c.Table, row)
	}
	_, offset := p.now.In(p.zone).Zone()
	data.Zone = offset / 60
	encoded, _ := json.Marshal(data) // cannot fail, because all values are finite
	c.Data = string(encoded)
	return c
}
