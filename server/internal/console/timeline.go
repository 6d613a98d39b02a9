package console

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

const (
	axisIntervals = 6
	minAxisSpan   = axisIntervals * time.Second
	longAxisSpan  = 10 * time.Minute // a longer axis omits seconds and advances in steps
	minBarHeight  = 0.04             // keeps brief holds visible
)

// A timeline charts a lock's holders and waiters. Positions and sizes are percentages, such as "12.5".
type timeline struct {
	Description string // for screen readers
	Lanes       []lane // one per program, followed by one for the waiters
	Axis        []tick
}

type tick struct{ X, Text string }

type lane struct {
	Label   string
	Waiting bool // this is the lane of the waiters
	Bars    []bar
	LostX   string // the position of the latest loss, or ""
	Total   string
	Peak    []span // the longest hold, or the largest number of waiters
	TooLong bool
}

type bar struct {
	X, Y, Width, Height string
	TooLong             bool
}

// timeline charts up to an hour of a lock's history. It adds the holds and waits in progress to history.
func (r *request) timeline(l *monitor.Lock, history *monitor.History) timeline {
	axis := fitAxis(l, history, r.now)
	for i := range l.Holders {
		if h := &l.Holders[i]; !h.Released() {
			// Current holders get two extra lanes, so that they are rarely grouped with others.
			history.Lane(h.Label, monitor.MaxLanes+2, r.now).Add(h.ObservedSince(), axis.end)
		}
	}
	for i := range l.Waiters {
		history.Waits.Add(l.Waiters[i].Since, axis.end)
	}

	rank := map[string]int{monitor.ParseLabel(l.Holder()).Text: -1}
	rank[""] = 1 // the shared lane comes last
	slices.SortFunc(history.Lanes, func(a, b monitor.Track) int {
		return cmp.Or(rank[a.Label]-rank[b.Label], cmp.Compare(b.Total(r.now), a.Total(r.now)))
	})
	v := timeline{Description: plainText(r.describeHolders(l)), Axis: r.ticks(axis)}
	for i := range history.Lanes {
		v.Lanes = append(v.Lanes, r.holderLane(l, &history.Lanes[i], history.Events, axis))
	}
	peak := axis.peak(&history.Waits)
	v.Lanes = append(v.Lanes, lane{
		Label: r.translate("Waiting"), Waiting: true, Bars: axis.bars(&history.Waits, max(peak, 1), noHighlight),
		Total: r.duration(history.Waits.Total(r.now)), Peak: r.markup("%s", max(l.Waiting, int(math.Round(peak)))),
	})
	return v
}

func (r *request) holderLane(l *monitor.Lock, track *monitor.Track, events []monitor.Event, axis timeAxis) lane {
	longest, highlightFrom := track.Longest(r.now), noHighlight
	v := lane{
		Label: cmp.Or(escapeInvisible(track.Label), r.translate("others")),
		Total: r.duration(track.Total(r.now)), Peak: r.markup("%s", r.duration(longest)),
	}
	if len(l.Holders) > 0 && !l.Holders[0].Released() && monitor.ParseLabel(l.Holder()).Text == track.Label {
		since := l.Holders[0].ObservedSince()
		if r.now.Sub(since) >= longest {
			v.Peak = r.markup("%s", r.since(since))
		}
		if l.HeldTooLong() {
			v.TooLong, highlightFrom = true, monitor.SlotOf(since)
		}
	}
	v.Bars = axis.bars(track, 1, highlightFrom)
	for i := range events {
		e := &events[i]
		if e.Kind == monitor.EventLost && monitor.ParseLabel(e.Label).Text == track.Label && e.At.After(axis.start) {
			v.LostX = percent(axis.position(e.At))
		}
	}
	return v
}

func (r *request) ticks(axis timeAxis) []tick {
	layout := time.TimeOnly
	if axis.span() > longAxisSpan {
		layout = "15:04"
	}
	var ticks []tick
	for i := range axisIntervals {
		at := axis.start.Add(axis.span() * time.Duration(i) / axisIntervals)
		ticks = append(ticks, tick{percent(axis.position(at)), at.In(r.zone).Format(layout)})
	}
	return append(ticks, tick{"100", r.translate("now")})
}

// A timeAxis is the period that a timeline covers.
type timeAxis struct{ start, end time.Time }

// fitAxis returns the shortest axis that covers a lock's activity in the last hour.
func fitAxis(l *monitor.Lock, history *monitor.History, now time.Time) timeAxis {
	var current monitor.Track
	for i := range l.Holders {
		current.Add(l.Holders[i].ObservedSince(), now)
	}
	current.Add(l.WaitingSince(now), now)
	starts := []time.Time{now.Add(-minAxisSpan), current.Start(now), history.Waits.Start(now)}
	for i := range history.Lanes {
		starts = append(starts, history.Lanes[i].Start(now))
	}
	axis := timeAxis{slices.MinFunc(starts, time.Time.Compare), now}
	// Advancing in steps avoids resending a large chart every second. The axis must still cover every recorded wait,
	// or the last slot would overstate the number of waiters.
	if step := now.Truncate(10 * time.Second); axis.span() > longAxisSpan && step.After(history.Waits.End) {
		axis.end = step
	}
	return axis
}

func (a timeAxis) span() time.Duration { return a.end.Sub(a.start) }

// position maps t to the range from 0 to 1.
func (a timeAxis) position(t time.Time) float64 {
	return min(max(float64(t.Sub(a.start))/float64(a.span()), 0), 1)
}

// occupancy returns the average number of holds or waits during the visible part of a slot.
func (a timeAxis) occupancy(track *monitor.Track, s monitor.Slot) float64 {
	visible := s.Overlap(a.start, a.end)
	if visible == 0 {
		return 0
	}
	return float64(track.At(s)) / float64(visible)
}

// peak returns the highest occupancy of any slot.
func (a timeAxis) peak(track *monitor.Track) (peak float64) {
	for s := monitor.SlotOf(a.start); s <= monitor.SlotOf(a.end); s++ {
		peak = max(peak, a.occupancy(track, s))
	}
	return peak
}

// noHighlight is later than any slot.
const noHighlight = monitor.Slot(math.MaxInt64)

// bars draws a track so that an occupancy of fullScale fills the lane. Adjacent full slots merge into one bar.
func (a timeAxis) bars(track *monitor.Track, fullScale float64, highlightFrom monitor.Slot) []bar {
	const gap = 0.00125 // between partial bars
	isFull := func(s monitor.Slot) bool { return a.occupancy(track, s) > 0.999*fullScale }
	var bars []bar
	for s := monitor.SlotOf(a.start); s <= monitor.SlotOf(a.end); s++ {
		if a.occupancy(track, s) == 0 {
			continue
		}
		left := a.position(s.Start())
		for isFull(s) && isFull(s+1) && s+1 != highlightFrom {
			s++
		}
		width, height := a.position((s+1).Start())-left, 1.0
		if !isFull(s) {
			width, height = max(width-gap, gap), max(a.occupancy(track, s)/fullScale, minBarHeight)
		}
		bars = append(bars, bar{percent(left), percent(1 - height), percent(width), percent(height), s >= highlightFrom})
	}
	return bars
}

// percent formats a fraction as a percentage without the percent sign.
func percent(fraction float64) string {
	return strconv.FormatFloat(math.Round(fraction*1e4)/100, 'f', -1, 64)
}
