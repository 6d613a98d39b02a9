package console

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/internal/engine/audit"
	"github.com/holdfast-go/holdfast/internal/engine/deadlock"
	"github.com/holdfast-go/holdfast/internal/format/label"
)

// maxCycleLocks is how many of the locks in a deadlock are named.
const maxCycleLocks = 10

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
		text := fmt.Sprintln(record.Name, record.Caller, record.Label, record.Reason, record.Cycle)
		return strings.Contains(strings.ToLower(text), query)
	},
}

// logPage lists the audit log.
func (r *request) logPage(v *pageView) {
	v.Page = "log"
	v.Title = r.translate("Audit log") + " · Holdfast"
	v.Log = &logView{}
	records, err := r.svc.AuditLog(r.caller)
	v.Log.Note = r.describeAuditCoverage(err)
	v.List, records = auditTable.show(r, records)
	v.List.Empty = r.markup("No records found.")
	for _, record := range records {
		holder := cmp.Or(escapeInvisible(record.Label), "?")
		row := logRow{
			Time: r.clock(record.Time), User: r.actor(&record), Action: r.sprintf("removed %s", holder),
			Name: newNameView(record.Name), Reason: escapeInvisible(record.Reason),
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
		case record.Action == audit.ActionDeadlock:
			row.Action = r.translate("stopped waiting to break a deadlock")
			row.Reason = plainText(r.describeCycle(record.Cycle))
		case record.Unconfirmed:
			row.Action = r.sprintf("tried to remove %s; outcome unknown", holder)
		}
		v.Log.Rows = append(v.Log.Rows, row)
	}
}

// describeAuditCoverage says which records a reading of the audit log includes, given its error.
func (r *request) describeAuditCoverage(readErr error) []span {
	if readErr != nil {
		return r.markup("!!This list may be incomplete:!! %s", escapeInvisible(readErr.Error()))
	}
	if !r.keepsAudit() {
		return r.markup("This store cannot save audit records. Showing this daemon’s records since %s.",
			r.dateTime(r.monitor.Status().StartedAt))
	}
	return r.markup("Records from all daemons and clients are kept for %s days, and deadlocks for %s hours.",
		int(audit.Retention/(24*time.Hour)), int(audit.DeadlockRetention/time.Hour))
}

// keepsAudit reports whether audit records are saved in the store.
func (r *request) keepsAudit() bool {
	_, err := r.svc.Results(r.Context())
	return err == nil
}

// actor returns who acted, marked if no daemon has verified the name.
func (r *request) actor(record *audit.Record) string {
	if record.Direct {
		return r.sprintf("%s (direct)", escapeInvisible(record.Caller))
	}
	return escapeInvisible(record.Caller)
}

// An eventRow is a forced release or a deadlock.
type eventRow struct {
	Time timeView
	Name nameView
	Text []span
}

func (r *request) eventRow(record *audit.Record) eventRow {
	return eventRow{r.clock(record.Time), newNameView(record.Name), r.describeRecord(record)}
}

// describeRecord describes a forced release or a deadlock in a sentence.
func (r *request) describeRecord(record *audit.Record) []span {
	subject := cmp.Or(escapeInvisible(label.Text(record.Label)), "?")
	if record.Action == audit.ActionDeadlock {
		return r.markup("**%s** stopped waiting to break a deadlock over %s.", subject, r.describeCycle(record.Cycle))
	}
	text := r.markup("**%s** was removed by %s", subject, r.actor(record))
	if record.Unconfirmed {
		text = r.markup("**%s** may have been removed by %s", subject, r.actor(record))
	}
	if record.Reason == "" {
		return text
	}
	return r.markup("%s: “%s”", text, escapeInvisible(record.Reason))
}

func (r *request) describeCycle(cycle []deadlock.HeldLock) []span {
	var list []span
	for _, lock := range cycle[:min(len(cycle), maxCycleLocks)] {
		holder := escapeInvisible(label.Text(lock.Holder))
		list = r.appendItem(list, r.markup("`%s` (held by %s)", escapeInvisible(lock.Name), holder))
	}
	if len(cycle) > maxCycleLocks {
		return r.markup("%s and %s more", list, r.number(len(cycle)-maxCycleLocks))
	}
	return list
}
