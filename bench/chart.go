//go:build linux && integration

package main

import (
	"bytes"
	"image/color"
	"math"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// A chart has one horizontal bar per row in each of its panels.
type chart struct {
	file, title string
	section     string
	clients     int
	panels      []panel
}

type panel struct{ title, metric string }

var handoffPanels = []panel{
	{"Hand-off gap (round trips)", "gap_rtt"},
	{"Longest wait (ms)", "wait_max_ms"},
	{"Requests per grant", "requests_per_grant"},
}

var charts = []chart{
	{"bench-handoff-16.svg", "16 clients competing for one lock", "handoff", 16, handoffPanels},
	{"bench-handoff-128.svg", "128 clients competing for one lock", "handoff", 128, handoffPanels},
	{"bench-election.svg", "Leader election with three candidates", "election", 3, []panel{
		{"Takeover after an exit (ms)", "exit_ms"},
		{"Takeover after a crash (s)", "crash_s"},
		{"Requests per minute at rest", "requests_per_min"},
	}},
}

// The layout, in points.
const (
	margin      = 12
	storeWidth  = 98
	labelsWidth = 245 // store and library
	panelWidth  = 145
	headHeight  = 58
	rowHeight   = 14
	barHeight   = 10
)

var (
	holdfastColor = color.RGBA{R: 0x09, G: 0x69, B: 0xda, A: 0xff}
	peerColor     = color.RGBA{R: 0xa8, G: 0xb1, B: 0xbb, A: 0xff}
)

func textStyle(size vg.Length) text.Style {
	return text.Style{
		Color: color.Black, YAlign: text.YCenter, Handler: plot.DefaultTextHandler,
		Font: font.Font{Typeface: "Liberation", Variant: "Sans", Size: size},
	}
}

// draw returns the chart as SVG. It has an opaque background, so it is also legible on a dark page.
func (c *chart) draw(rows []row) ([]byte, error) {
	ys, bodyHeight := layOut(rows)
	width, height := labelsWidth+vg.Length(len(c.panels))*panelWidth+margin, headHeight+bodyHeight+margin
	svg := vgsvg.New(width, height)
	canvas := draw.New(svg)
	canvas.SetColor(color.White)
	canvas.Fill(canvas.Path())
	canvas.FillText(textStyle(13), vg.Point{X: margin, Y: height - 1.5*margin}, c.title+" (lower is better)")
	top := height - headHeight
	for i, r := range rows {
		if i == 0 || r.store != rows[i-1].store {
			canvas.FillText(textStyle(10), vg.Point{X: margin, Y: top + ys[i]}, r.store)
		}
		canvas.FillText(textStyle(10), vg.Point{X: margin + storeWidth, Y: top + ys[i]}, r.library())
	}
	for i, p := range c.panels {
		left := labelsWidth + vg.Length(i)*panelWidth
		canvas.FillText(textStyle(10), vg.Point{X: left, Y: top + margin}, p.title)
		area := draw.Crop(canvas, left, left+panelWidth-width, margin, -headHeight)
		if err := c.drawBars(area, rows, ys, p.metric); err != nil {
			return nil, err
		}
	}
	var out bytes.Buffer
	_, err := svg.WriteTo(&out)
	// Most readers do not have the font. The fallbacks have the same metrics.
	return bytes.ReplaceAll(out.Bytes(), []byte("Liberation Sans"), []byte("Arial,Helvetica,sans-serif")), err
}

// layOut returns the center of each row as a negative offset from the top, and the total height.
func layOut(rows []row) (ys []vg.Length, height vg.Length) {
	for i, r := range rows {
		if i > 0 && r.store != rows[i-1].store {
			height += rowHeight / 2
		}
		ys = append(ys, -height-rowHeight/2)
		height += rowHeight
	}
	return ys, height
}

// drawBars draws one panel. Its scale is linear and starts at zero.
func (c *chart) drawBars(area draw.Canvas, rows []row, ys []vg.Length, metric string) error {
	p := plot.New()
	p.X.Min, p.X.Max, p.Y.Min, p.Y.Max = 0, 1, -area.Size().Y.Points(), 0
	values := make(plotter.Values, len(rows))
	for i, r := range rows {
		if v := r.cell(c.clients).median(metric); !math.IsNaN(v) {
			values[i], p.X.Max = v, max(p.X.Max, 1.5*v) // leave room for the label
		}
	}
	toX, toY := p.Transforms(&area)
	for i, r := range rows {
		bar, err := plotter.NewBarChart(values[i:i+1], barHeight)
		if err != nil {
			return err
		}
		bar.Horizontal, bar.XMin, bar.LineStyle.Width, bar.Color = true, ys[i].Points(), 0, peerColor
		if r.id.isHoldfast() {
			bar.Color = holdfastColor
		}
		bar.Plot(area, p)
		area.FillText(textStyle(9), vg.Point{X: toX(values[i]) + 3, Y: toY(bar.XMin)}, r.figure(c.clients, metric))
	}
	return nil
}
