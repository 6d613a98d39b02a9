package console

import (
	"cmp"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

// overviewPage answers six questions.
func (r *request) overviewPage(v *pageView) {
	day := r.query.Get("range") == "day"
	o := &overviewView{Ranges: []link{
		{r.translate("1 hour"), "", r.urlWith("range", ""), !day}, {r.translate("24 hours"), "", r.urlWith("range", "day"), day},
	}}
	v.Page, v.Title, v.Overview = "overview", r.translate("Overview")+" · Holdfast", o
	r.charts(o, day)
	r.spent(o)
	r.losses(o)
	r.promises(o)
}

// charts are the last hour by minutes, or the last day by 24 minutes.
func (r *request) charts(o *overviewView, day bool) {
	last, step := r.now.Unix()/60, int64(1)
	if day {
		step = 24
	}
	all, minutes := r.monitor.Locks(), r.monitor.Stats()
	draw := func(c *chart, question, label string, lines ...line) {
		c.Question, c.Label, c.Head = r.translate(question), r.translate(label), []string{r.translate("Time")}
		_, zone := r.now.In(r.zone).Zone()
		data := map[string]any{"lines": lines, "zone": zone / 60}
		if c == &o.Wait {
			data["limit"], data["limitLabel"], data["unit"] = monitor.TooLong.Seconds(), r.translate("too long: over 1 minute"), "s"
		}
		var x []int64
		for at := last - 59*step; at <= last; at += step {
			x = append(x, at*60)
			row := []string{time.Unix(at*60, 0).In(r.zone).Format("15:04")}
			for i := range lines {
				row = append(row, lines[i].add(&minutes, at, step))
			}
			if len(x)%5 == 0 {
				c.Table = append(c.Table, row)
			}
		}
		for _, l := range lines {
			c.Head = append(c.Head, cmp.Or(l.Label, c.Label))
		}
		data["x"] = x
		text, _ := json.Marshal(data) // it has nothing that could fail
		c.Data = string(text)
	}
	draw(&o.Wait, "Does anybody wait too long?", "The longest wait",
		line{Kind: "warn", of: func(m *monitor.Minute) float64 { return m.Wait.Seconds() }})
	draw(&o.Much, "How much is locked?", "Who holds and who waits",
		line{Label: r.translate("held"), Kind: "held", of: func(m *monitor.Minute) float64 { return float64(m.Held) }},
		line{Label: r.translate("waiting"), Kind: "warn", of: func(m *monitor.Minute) float64 { return float64(m.Waiting) }})
	before, unit, label := &minutes[(last-1)%int64(len(minutes))], 1, "Hand-overs a minute"
	if before.Changes >= 120 {
		unit, label = 60, "Hand-overs a second"
	}
	draw(&o.Fast, "How fast do locks change hands?", label,
		line{Kind: "held", of: func(m *monitor.Minute) float64 {
			if m.At == last {
				return -1 // it is not over
			}
			return float64(m.Changes) / float64(unit)
		}})
	r.answers(o, all)
	switch {
	case before.At != last-1:
		o.Fast.Answer = r.markup("Not known yet")
	case unit == 1:
		o.Fast.Answer = r.markup("%s a minute", r.number(before.Changes))
	default:
		o.Fast.Answer = r.markup("%s a second", r.number((before.Changes+unit/2)/unit))
	}
}

// line is one of a chart.
type line struct {
	Label string     `json:"label"`
	Kind  string     `json:"kind"`
	Y     []*float64 `json:"y"`
	of    func(*monitor.Minute) float64
}

// add adds the most of some minutes, or a gap if nobody has looked then, and gives it for the table.
func (l *line) add(minutes *[24 * 60]monitor.Minute, at, step int64) string {
	most := -1.0
	for i := at - step + 1; i <= at; i++ {
		if m := &minutes[i%int64(len(minutes))]; m.At == i {
			most = max(most, math.Round(l.of(m)*100)/100)
		}
	}
	if most < 0 {
		l.Y = append(l.Y, nil)
		return ""
	}
	l.Y = append(l.Y, &most)
	return strconv.FormatFloat(most, 'f', -1, 64)
}

// answers are those to the first two questions.
func (r *request) answers(o *overviewView, all []*monitor.Lock) {
	o.Wait.Answer = r.markup("No, nobody waits")
	holds, waits := 0, 0
	for _, l := range all {
		if !strings.HasPrefix(l.Name, r.caller.Prefix) {
			continue
		}
		if holds == 0 && l.WaitingSince(r.now) != r.now { // the longest wait
			o.Wait.Answer = r.markup("No, %s at most", r.since(l.WaitingSince(r.now)))
			if o.Wait.Warn = l.WaitsLong; l.WaitsLong {
				o.Wait.Answer = r.markup("Yes: %s for %s", r.since(l.WaitingSince(r.now)), escapeInvisible(l.Name))
			}
		}
		if holds += len(l.Holders); !l.Election() {
			waits += l.Waiting
		}
	}
	o.Much.Answer = r.markup("%s held, %s wait", r.number(holds), r.number(waits))
}

// spent tells for which names people wait most.
func (r *request) spent(o *overviewView) {
	all, times := r.monitor.Locks(), r.monitor.WaitTimes(r.now)
	for _, l := range all {
		for i := range l.Waiters {
			if !l.Election() {
				times[l.Name] += min(r.now.Sub(l.Waiters[i].Since), time.Hour)
			}
		}
	}
	o.Spent = panel{Question: r.translate("Where is most time spent waiting?"), Answer: r.markup("Nobody waited in the last hour")}
	maps.DeleteFunc(times, func(name string, _ time.Duration) bool {
		return !strings.HasPrefix(name, r.caller.Prefix) || strings.HasPrefix(name, monitor.ElectionPrefix)
	})
	names := slices.SortedFunc(maps.Keys(times), func(a, b string) int {
		return cmp.Or(cmp.Compare(times[b], times[a]), cmp.Compare(a, b))
	})
	for i, name := range names[:min(len(names), 5)] {
		if i == 0 {
			o.Spent.Answer = r.markup("%s, %s in all", escapeInvisible(name), r.duration(times[name]))
		}
		width := percent(float64(times[name]) / float64(times[names[0]]))
		o.Spent.Bars = append(o.Spent.Bars, spent{newNameView(name), width, r.duration(times[name])})
	}
}

// losses tells who lost a lock in the last day.
func (r *request) losses(o *overviewView) {
	notes := r.monitor.Notes()
	o.Lost.Question = r.translate("Did anybody lose a lock?")
	count := 0
	for _, n := range slices.Backward(notes) {
		if n.Kind == "signed in" || r.now.Sub(n.At) > 24*time.Hour || !strings.HasPrefix(n.Name, r.caller.Prefix) {
			continue
		}
		text := r.sprintf("%s: not renewed", newLabelView(n.Who).Text)
		if n.Kind == "freed" {
			text = r.sprintf("freed by %s", escapeInvisible(n.Who))
		}
		if count++; count <= 5 {
			o.Lost.Events = append(o.Lost.Events, lost{r.clock(n.At), newNameView(n.Name), text})
		}
	}
	since := r.translate("in 24 hours")
	if r.now.Sub(r.monitor.Status().StartedAt) < 24*time.Hour {
		since = r.sprintf("since %s", r.dateTime(r.monitor.Status().StartedAt))
	}
	if o.Lost.Answer = r.markup("Nobody %s", since); count > 0 {
		o.Lost.Answer = r.markup(r.plural(count, "1 time %s", "%s times %s", since))
	}
}

// storeName is how people write the name of a store.
func storeName(name string) string {
	known := map[string]string{
		"redis": "Redis", "zookeeper": "ZooKeeper", "mysql": "MySQL", "postgres": "PostgreSQL", "hazelcast": "Hazelcast",
		"file": "The directory", "memory": "Memory", "quorum": "The majority",
	}
	return cmp.Or(known[name], name, "The store")
}

// promises tells what the store can do, and what is set in an unsafe way.
func (r *request) promises(o *overviewView) {
	info, p := r.svc.Store.Info(), &o.Promise
	p.Question = r.translate("What does the store promise?")
	add := func(ok bool, text string, args ...any) {
		p.Promises = append(p.Promises, checkItem{OK: ok, Text: r.markup(text, args...)})
	}
	switch info.Class {
	case driver.ClassA:
		add(true, "Two never hold the same lock, also when a server fails.")
	case driver.ClassB, driver.ClassC:
		add(true, "Two never hold the same lock while this server runs.")
	default:
		add(false, "**Two may hold the same lock after a fault.**")
	}
	add(true, "A dead holder’s lock is free after %s at most.", r.duration(r.svc.Locks.TTL()))
	if info.Fair {
		add(true, "Who waits first is served first.")
	}
	if info.Fencing {
		add(true, "Each holder gets a higher token, so that data can refuse an old one.")
	}
	for _, w := range info.Warnings {
		add(false, "**%s**", w)
	}
	p.Answer = r.markup("%s: nothing is set in an unsafe way", storeName(info.Name))
	if n := len(info.Warnings); n > 0 {
		p.Warn = true
		p.Answer = r.markup("%s: %s", storeName(info.Name), r.plural(n, "1 setting is unsafe", "%s settings are unsafe"))
	}
}
