package console

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

const maxPanelRows = 5

type overviewView struct {
	Ranges                         []link
	Cluster                        *panel
	Waits, Load, Throughput        chart
	Contention, Losses, Guarantees panel
}

// A panel answers one question on the overview page and shows the supporting data.
type panel struct {
	Question string
	Answer   []span
	Warn     bool
	Bars     []contentionRow
	Events   []lossRow
	Checks   []checkItem
}

type contentionRow struct {
	Name  nameView
	Width string // a percentage
	Time  string
}

type lossRow struct {
	Time timeView
	Name nameView
	Text string
}

func (r *request) overviewPage(v *pageView) {
	wholeDay := r.query.Get("range") == "day"
	p := &plotter{locale: &r.locale, stats: r.monitor.Stats(), minutesPerPoint: 1}
	if wholeDay {
		p.minutesPerPoint = 24
	}
	locks := r.visibleLocks()
	v.Page, v.Title = "overview", r.translate("Overview")+" · Holdfast"
	v.Overview = &overviewView{
		Ranges: []link{
			{Text: r.translate("1 hour"), URL: r.urlWith("range", ""), Selected: !wholeDay},
			{Text: r.translate("24 hours"), URL: r.urlWith("range", "day"), Selected: wholeDay},
		},
		Cluster: r.clusterPanel(),
		Waits:   r.waitChart(p, locks), Load: r.loadChart(p, locks), Throughput: r.throughputChart(p),
		Contention: r.contentionPanel(locks), Losses: r.lossesPanel(), Guarantees: r.guaranteesPanel(),
	}
	if status := r.monitor.Status(); status.Err != nil || status.ListedAt.IsZero() {
		unknown := r.markup("Unknown")
		v.Overview.Waits.Answer, v.Overview.Load.Answer, v.Overview.Contention.Answer = unknown, unknown, unknown
	}
}

func (r *request) waitChart(p *plotter, locks []*monitor.Lock) chart {
	longest := p.sample(func(m monitor.Minute) (float64, bool) { return m.LongestWait.Seconds(), m.Sampled })
	c := p.plot(r.translate("Longest wait"), &plotData{
		Lines: []series{{Kind: "warn", Y: longest}},
		Unit:  "s", Limit: monitor.AlertThreshold.Seconds(), LimitLabel: r.translate("threshold: 1 minute"),
	})
	c.Question, c.Answer = r.translate("Is any client waiting too long?"), r.markup("No clients are waiting")
	if len(locks) > 0 && locks[0].Waiting > 0 && !locks[0].Election() { // the longest wait sorts first
		waited := r.since(locks[0].WaitingSince(r.now))
		c.Answer = r.markup("No, %s at most", waited)
		if locks[0].WaitedTooLong() {
			c.Warn, c.Answer = true, r.markup("Yes: %s for %s", waited, escapeInvisible(locks[0].Name))
		}
	}
	return c
}

func (r *request) loadChart(p *plotter, locks []*monitor.Lock) chart {
	held := p.sample(func(m monitor.Minute) (float64, bool) { return float64(m.Holders), m.Sampled })
	waiting := p.sample(func(m monitor.Minute) (float64, bool) { return float64(m.Waiters), m.Sampled })
	c := p.plot(r.translate("Holders and waiters"), &plotData{Lines: []series{
		{Label: r.translate("held"), Kind: "held", Y: held},
		{Label: r.translate("waiting"), Kind: "warn", Y: waiting},
	}})
	holders, waiters := 0, 0
	for _, l := range locks {
		holders += len(l.Holders)
		if !l.Election() {
			waiters += l.Waiting
		}
	}
	c.Question = r.translate("How many locks are in use?")
	c.Answer = r.markup("%s held, %s waiting", r.number(holders), r.number(waiters))
	return c
}

func (r *request) throughputChart(p *plotter) chart {
	currentMinute := r.now.Unix() / 60
	completed := p.sample(func(m monitor.Minute) (float64, bool) { return float64(m.Completed), m.Number < currentMinute })
	c := p.plot(r.translate("Releases per minute"), &plotData{Lines: []series{{Kind: "held", Y: completed}}})
	c.Question, c.Answer = r.translate("How many releases does this daemon see?"), r.markup("Unknown")
	if previous, ok := p.stats.At(currentMinute - 1); ok {
		c.Answer = r.markup("%s per minute", r.number(previous.Completed))
	}
	return c
}

// contentionPanel ranks locks by their total wait time in the last hour.
func (r *request) contentionPanel(locks []*monitor.Lock) panel {
	totals := r.monitor.WaitTimes(r.now)
	for _, l := range locks {
		for i := range l.Waiters {
			totals[l.Name] += min(r.now.Sub(l.Waiters[i].Since), time.Hour)
		}
	}
	maps.DeleteFunc(totals, func(name string, total time.Duration) bool {
		return total <= 0 || !r.canView(name) || strings.HasPrefix(name, holdfast.LeaderPrefix)
	})
	names := slices.SortedFunc(maps.Keys(totals), func(a, b string) int {
		return cmp.Or(cmp.Compare(totals[b], totals[a]), cmp.Compare(a, b))
	})
	p := panel{Question: r.translate("Where is the most contention?"), Answer: r.markup("No waits seen in the last hour")}
	for i, name := range names[:min(len(names), maxPanelRows)] {
		if i == 0 {
			p.Answer = r.markup("%s, %s of waiting", escapeInvisible(name), r.duration(totals[name]))
		}
		width := percent(float64(totals[name]) / float64(totals[names[0]]))
		p.Bars = append(p.Bars, contentionRow{newNameView(name), width, r.duration(totals[name])})
	}
	return p
}

// lossesPanel lists the locks that were lost or forcibly released in the last 24 hours.
func (r *request) lossesPanel() panel {
	p, count := panel{Question: r.translate("Were any locks lost?")}, 0
	for _, e := range r.monitor.Losses() {
		if r.now.Sub(e.At) > 24*time.Hour || !r.canView(e.Name) {
			continue
		}
		text := r.sprintf("lost by %s", displayLabel(e.Label).Text)
		if e.Kind == monitor.EventBroken {
			text = r.sprintf("broken by %s", escapeInvisible(e.Caller))
		}
		if count++; count <= maxPanelRows {
			p.Events = append(p.Events, lossRow{r.clock(e.At), newNameView(e.Name), text})
		}
	}
	period := r.translate("in 24 hours")
	if start := r.monitor.Status().StartedAt; r.now.Sub(start) < 24*time.Hour {
		period = r.sprintf("since %s", r.dateTime(start))
	}
	p.Answer = r.markup("None seen %s", period)
	if count > 0 {
		p.Answer = r.markup("%s seen %s", r.number(count), period)
	}
	return p
}
