package console

import (
	"errors"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

// maxHolders is the number of holders shown on a lock's page.
const maxHolders = 20

type lockView struct {
	Name         nameView
	Stale        string // why the page may not show the current state
	Summary      []span
	LastBreak    *breakView
	Timeline     timeline
	Queue        []waiterRow
	Events       []eventRow
	HistoryStart string
	Holders      []holderView
}

type waiterRow struct {
	ID       string
	Position int
	Label    monitor.Label
	Waited   timeView
}

type eventRow struct {
	Time          timeView
	Subject       monitor.Label // precedes Text; may be empty
	Text          []span
	Routine, Lost bool
}

type holderView struct {
	ID           string
	Label        monitor.Label
	Since, Lease []span
	Token        uint64
	OtherLocks   *link
	Advice       []span     // on whether to break the lock
	Consequences [][]span   // of breaking it
	Form         *breakForm // nil if the caller cannot break it
	NoFormReason string
}

func (r *request) lockPage(v *pageView) {
	name := r.query.Get("name")
	if name == "" || !r.canView(name) {
		r.errorPage(v, http.StatusNotFound, r.translate("You do not have permission to view this lock."))
		return
	}
	l, err := r.monitor.Lock(r.Context(), name)
	if errors.Is(err, holdfast.ErrInvalid) {
		r.errorPage(v, http.StatusBadRequest, escapeInvisible(err.Error()))
		return
	}
	history := r.monitor.History(name)
	r.now = time.Now()
	v.Page, v.Title = "lock", escapeInvisible(name)+" · Holdfast"
	v.Lock = &lockView{
		Name: newNameView(name), LastBreak: r.breakOutcome(l, &history.LastBreak), Timeline: r.timeline(l, history),
		Events: r.eventRows(l, history), HistoryStart: r.sprintf("Seen by this daemon since %s", r.dateTime(history.Since)),
	}
	switch {
	case errors.Is(err, holdfast.ErrUnsupported):
		v.Lock.Stale = r.translate("This store cannot list its locks")
	case err != nil:
		v.Lock.Stale = r.sprintf("This page may be out of date: %s", escapeInvisible(err.Error()))
	}
	if !l.SeenAt.IsZero() {
		v.Lock.Summary = r.markup("%s %s", r.describeHolders(l), r.describeWaiters(l))
	}
	for i := range l.Waiters {
		w := &l.Waiters[i]
		id := elementID("waiter", w.Owner, w.Label, w.Since.String())
		v.Lock.Queue = append(v.Lock.Queue, waiterRow{id, i + 1, displayLabel(w.Label), r.since(w.Since)})
	}
	for i := range min(len(l.Holders), maxHolders) {
		v.Lock.Holders = append(v.Lock.Holders, r.holderView(l, &l.Holders[i]))
	}
}

func (r *request) holderView(l *monitor.Lock, h *monitor.Contender) holderView {
	v := holderView{
		ID: elementID("holder", h.Owner, h.Label), Label: displayLabel(h.Label), Token: h.Token,
		Since: r.markup("%s", r.clock(h.Since)), Advice: r.breakAdvice(l, h), Consequences: r.breakConsequences(l, h),
	}
	if h.MayIncludeWait() {
		v.Since = r.markup("%s or later", r.clock(h.Since))
	}
	if h.Released() {
		v.Lease = r.describeDelay(h)
	} else if !h.Expiry.IsZero() {
		v.Lease = r.markup("expires in %s unless renewed", r.until(h.Expiry))
	}
	if host := v.Label.Host; host != "" {
		v.OtherLocks = &link{Text: r.sprintf("All locks on %s", host), URL: "./?q=" + url.QueryEscape(host+"/")}
	}
	switch {
	case r.caller.Authorize(auth.Break, l.Name) != nil:
		v.NoFormReason = r.translate("Only an admin can break a lock.")
	case !r.svc.Info().Break:
		v.NoFormReason = r.translate("This store does not support forced release.")
	default:
		v.Form = newBreakForm(l.Name, h)
	}
	return v
}

// eventRows returns a lock's history, including the grants to its current holders, newest first.
func (r *request) eventRows(l *monitor.Lock, history *monitor.History) []eventRow {
	var events []monitor.Event
	for i := range min(len(l.Holders), maxHolders) {
		if h := &l.Holders[i]; !h.Released() && !h.MayIncludeWait() {
			events = append(events, monitor.Event{Kind: monitor.EventAcquired, At: h.Since, Label: h.Label})
		}
	}
	events = append(events, history.Events...)
	slices.SortStableFunc(events, monitor.NewestFirst)
	rows := make([]eventRow, len(events))
	for i := range events {
		rows[i] = r.eventRow(&events[i])
	}
	return rows
}

func (r *request) eventRow(e *monitor.Event) eventRow {
	row := eventRow{
		Time: r.clock(e.At), Subject: displayLabel(e.Label),
		Routine: e.Kind == monitor.EventCompleted, Lost: e.Kind == monitor.EventLost,
	}
	switch e.Kind {
	case monitor.EventAcquired:
		row.Text = r.markup("acquired the lock")
	case monitor.EventCompleted:
		row.Text = r.markup("stopped holding the lock")
	case monitor.EventLost:
		row.Text = r.markup("lost the lock")
	case monitor.EventAbandoned:
		row.Text = r.markup("left the queue")
	case monitor.EventBroken:
		row.Text = r.markup("was removed by %s: “%s”", escapeInvisible(e.Caller), escapeInvisible(e.Reason))
	}
	switch {
	case e.Count > 1:
		row.Subject, row.Text = monitor.Label{}, r.markup("%s holds since %s", r.number(e.Count), r.clock(e.Since))
		if e.Duration > 0 {
			row.Text = r.markup("%s, longest %s", row.Text, r.duration(e.Duration))
		}
	case e.Duration > 0:
		row.Text = r.markup("%s after %s", row.Text, r.duration(e.Duration))
	}
	return row
}
