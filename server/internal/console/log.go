package console

import (
	"cmp"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/internal/audit"
)

type logView struct {
	Note []span
	Rows []logRow
}

type logRow struct {
	Time                 timeView
	User, Action, Reason string
	Name                 nameView
}

var auditTable = table[audit.Record]{
	search: "User, lock or reason", singular: "1 record", plural: "%s records",
	filters: []filter[audit.Record]{{"", "All", func(audit.Record) bool { return true }}},
	columns: []column{
		{Key: "time", Text: "Time"},
		{Key: "user", Text: "User"},
		{Key: "action", Text: "Action"},
		{Key: "name", Text: "Name"},
		{Key: "reason", Text: "Reason"},
	},
	matches: func(record audit.Record, query string) bool {
		text := strings.Join([]string{record.Name, record.Caller, record.Label, record.Reason}, "\n")
		return strings.Contains(strings.ToLower(text), query)
	},
}

// logPage lists the forced releases and deletions of results in the audit log.
func (r *request) logPage(v *pageView) {
	v.Page, v.Title, v.Log = "log", r.translate("Audit log")+" · Holdfast", &logView{}
	records, err := r.svc.AuditLog(r.caller)
	if err != nil {
		v.Log.Note = r.markup("!!This list may be incomplete:!! %s", escapeInvisible(err.Error()))
	} else if _, err := r.svc.Results(r.Context()); err != nil {
		v.Log.Note = r.markup("This store cannot save audit records. Showing this daemon’s records since %s.",
			r.dateTime(r.monitor.Status().StartedAt))
	} else {
		v.Log.Note = r.markup("Forced releases and deleted results from all daemons in the last %s days.",
			int(audit.Retention/(24*time.Hour)))
	}
	v.List, records = auditTable.show(r, records)
	v.List.Empty = r.markup("No records found.")
	for _, record := range records {
		holder := cmp.Or(escapeInvisible(record.Label), "?")
		row := logRow{
			Time: r.clock(record.Time), User: escapeInvisible(record.Caller), Action: r.sprintf("removed %s", holder),
			Name: newNameView(record.Name), Reason: escapeInvisible(record.Reason),
		}
		if record.Direct {
			row.User = r.sprintf("%s (direct)", row.User)
		}
		switch {
		case record.Action == audit.ActionForget && record.Unconfirmed:
			row.Action = r.translate("tried to delete the result; outcome unknown")
		case record.Action == audit.ActionPurge && record.Unconfirmed:
			row.Action = r.sprintf("purged at least %s results with this prefix; did not finish", record.Deleted)
		case record.Action == audit.ActionForget:
			row.Action = r.translate("deleted the result")
		case record.Action == audit.ActionPurge:
			row.Action = r.sprintf("purged %s results with this prefix", record.Deleted)
		case record.Action == audit.ActionRetire && record.Unconfirmed:
			row.Action = r.translate("tried to retire the job; outcome unknown")
		case record.Action == audit.ActionRetire:
			row.Action = r.translate("retired the job")
		case record.Unconfirmed:
			row.Action = r.sprintf("tried to remove %s; outcome unknown", holder)
		}
		v.Log.Rows = append(v.Log.Rows, row)
	}
}
