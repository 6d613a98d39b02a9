package console

import (
	"cmp"
	"errors"
	"strings"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

var runsTable = table[*monitor.Run]{
	search: "Key, host or program", one: "1 key", more: "%s keys",
	filters: []filter[*monitor.Run]{
		{"", "All", func(*monitor.Run) bool { return true }},
		{"running", "Running", func(r *monitor.Run) bool { return strings.HasPrefix(r.State, "running") }},
		{"interrupted", "Interrupted", func(r *monitor.Run) bool { return strings.HasPrefix(r.State, "interrupted") }},
		{"done", "Done", func(r *monitor.Run) bool { return r.Done && !r.TooLarge }},
		{"large", "Too large", func(r *monitor.Run) bool { return r.TooLarge }},
	},
	columns: []column{
		{"name", "Key", "", "ascending"},
		{"state", "State", "", ""},
		{"holder", "By", "", "ascending"},
		{"since", "Since", "", "descending"},
		{"until", "Kept until", "", "ascending"},
	},
	orders: map[string]func(a, b *monitor.Run) int{
		"name":   func(a, b *monitor.Run) int { return cmp.Compare(a.Key, b.Key) },
		"holder": func(a, b *monitor.Run) int { return cmp.Compare(a.Label, b.Label) },
		"until":  func(a, b *monitor.Run) int { return a.ExpiresAt.Compare(b.ExpiresAt) },
	},
	order: "since",
	matches: func(r *monitor.Run, q string) bool {
		return strings.Contains(strings.ToLower(r.Key), q) || strings.Contains(strings.ToLower(r.Label), q)
	},
}

// oncePage shows what package once remembers. It shows no results: they may be secret.
func (r *request) oncePage(v *pageView) {
	all, err := r.monitor.Runs()
	var mine []*monitor.Run
	interrupted := 0
	for _, run := range all {
		if strings.HasPrefix(run.Key, r.who.Prefix) {
			mine = append(mine, run)
			if run.State == "interrupted" {
				interrupted++
			}
		}
	}
	v.Page, v.Title, v.Once = "once", r.t("Once")+" · Holdfast", &onceView{}
	list, rows := runsTable.show(r, mine)
	v.List = list
	for _, run := range rows {
		v.Once.Rows = append(v.Once.Rows, r.run(run))
	}
	if interrupted > 0 {
		v.Once.Note = r.say("**%s** Find out what they did. Then `holdfast once --forget KEY` lets them run again.",
			r.n(interrupted, "1 run was interrupted and may run at most once.",
				"%s runs were interrupted and may run at most once."))
	}
	switch {
	case errors.Is(err, holdfast.ErrUnsupported):
		list.Empty = r.say("This store has no list of what ran once. Redis, MySQL and PostgreSQL have one.")
	case err != nil:
		list.Empty = r.say("!!It cannot be read:!! %s", visible(err.Error()))
	case list.Query+list.Hidden["show"] != "":
		list.Empty = r.say("There are none now.")
	default:
		list.Empty = r.say("No key is remembered.")
	}
}

func (r *request) run(run *monitor.Run) runRow {
	row := runRow{
		ID: id("run", run.Key), Key: newName(run.Key), State: r.t(run.State), Interrupted: run.State == "interrupted",
		By: newClient(run.Label), Since: r.clock(run.UpdatedAt), Until: r.clock(run.ExpiresAt),
	}
	row.Since.Text, row.Until.Text = r.day(run.UpdatedAt), r.day(run.ExpiresAt)
	if row.Key.URL = ""; run.Lock != "" && r.who.Authorize(auth.View, run.Lock) == nil {
		row.Key.URL = newName(run.Lock).URL
	}
	return row
}
