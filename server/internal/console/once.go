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
		if strings.HasPrefix(run.Key, r.caller.Prefix) {
			mine = append(mine, run)
			if run.State == "interrupted" {
				interrupted++
			}
		}
	}
	v.Page, v.Title, v.Once = "once", r.translate("Once")+" · Holdfast", &onceView{}
	list, rows := runsTable.show(r, mine)
	v.List = list
	for _, run := range rows {
		v.Once.Rows = append(v.Once.Rows, r.run(run))
	}
	if interrupted > 0 {
		v.Once.Note = r.markup("**%s** Find out what they did. Then `holdfast once --forget KEY` lets them run again.",
			r.plural(interrupted, "1 run was interrupted and may run at most once.",
				"%s runs were interrupted and may run at most once."))
	}
	switch {
	case errors.Is(err, holdfast.ErrUnsupported):
		list.Empty = r.markup("This store has no list of what ran once. Redis, MySQL and PostgreSQL have one.")
	case err != nil:
		list.Empty = r.markup("!!It cannot be read:!! %s", escapeInvisible(err.Error()))
	case list.Query+list.Hidden["show"] != "":
		list.Empty = r.markup("There are none now.")
	default:
		list.Empty = r.markup("No key is remembered.")
	}
}

func (r *request) run(run *monitor.Run) runRow {
	row := runRow{
		ID: elementID("run", run.Key), Key: newNameView(run.Key), State: r.translate(run.State), Interrupted: run.State == "interrupted",
		By: newLabelView(run.Label), Since: r.clock(run.UpdatedAt), Until: r.clock(run.ExpiresAt),
	}
	row.Since.Text, row.Until.Text = r.dateTime(run.UpdatedAt), r.dateTime(run.ExpiresAt)
	if row.Key.URL = ""; run.Lock != "" && r.caller.Authorize(auth.View, run.Lock) == nil {
		row.Key.URL = newNameView(run.Lock).URL
	}
	return row
}
