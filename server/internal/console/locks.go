package console

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

const (
	maxAlerts  = 5
	staleAfter = 5 * time.Second // an older listing is shown with its time
)

type locksView struct {
	Headline   string // announced by screen readers, so it contains nothing that changes every second
	Detail     []span
	Error      string // from the store
	Alerts     []alertView
	MoreAlerts *link
	AsOf       string // set if the listing is stale
	Rows       []lockRow
}

type alertView struct {
	ID   string
	Name nameView
	Text []span
}

type lockRow struct {
	ID                string
	Name              nameView
	Kind              string // empty for an ordinary exclusive lock
	Holder            monitor.Label
	MoreHolders       string
	Overdue, Released []span // notes on the lease
	Held              []span
	Since             timeView
	Waiting           string
	LongestWait       timeView

	Election, HeldTooLong, WaitedTooLong bool
}

var locksTable = table[*monitor.Lock]{
	search: "Name, host or program", singular: "1 lock", plural: "%s locks",
	filters: []filter[*monitor.Lock]{
		{"", "All", func(*monitor.Lock) bool { return true }},
		{"waited", "Contended", func(l *monitor.Lock) bool { return l.Waiting > 0 && !l.Election() }},
		{"long", "Long-held", (*monitor.Lock).HeldTooLong},
		{"shared", "Shared", func(l *monitor.Lock) bool { return l.Limit() < 0 }},
		{"semaphores", "Semaphores", func(l *monitor.Lock) bool { return l.Limit() > 1 }},
		{"elections", "Elections", (*monitor.Lock).Election},
	},
	columns: []column{
		{"name", "Name", "", "ascending"},
		{"holder", "Held by", "", "ascending"},
		{"held", "Held for", "", "descending"},
		{"since", "Since", "", ""},
		{"waiting", "Waiting", "", "descending"},
		{"longest", "Longest wait", "", "descending"},
	},
	orders: map[string]func(a, b *monitor.Lock) int{
		"name":    func(a, b *monitor.Lock) int { return cmp.Compare(a.Name, b.Name) },
		"holder":  func(a, b *monitor.Lock) int { return cmp.Compare(a.Holder(), b.Holder()) },
		"held":    func(a, b *monitor.Lock) int { return a.HeldSince(a.SeenAt).Compare(b.HeldSince(b.SeenAt)) },
		"waiting": func(a, b *monitor.Lock) int { return cmp.Compare(b.Waiting, a.Waiting) },
	},
	order:   "longest",
	matches: (*monitor.Lock).Matches,
}

// visibleLocks returns the listed locks that the caller may view.
func (r *request) visibleLocks() []*monitor.Lock {
	return slices.DeleteFunc(slices.Clone(r.monitor.Locks()), func(l *monitor.Lock) bool { return !r.canView(l.Name) })
}

func (r *request) locksPage(v *pageView) {
	status, locks := r.monitor.Status(), r.visibleLocks()
	v.Page, v.Title, v.Locks = "locks", r.translate("Locks")+" · Holdfast", &locksView{}
	r.setHeadline(v, status, locks)
	v.List, locks = locksTable.show(r, locks)
	for _, l := range locks {
		v.Locks.Rows = append(v.Locks.Rows, r.lockRow(l))
	}
	if status.ListedAt.IsZero() {
		return
	}
	if r.now.Sub(status.ListedAt) > staleAfter {
		v.Locks.AsOf = r.sprintf("As of %s", r.clock(status.ListedAt).Text)
	}
	switch query := v.List.Query; {
	case query != "":
		v.List.Empty = append(r.markup("No active locks match “%s”.", escapeInvisible(query)),
			span{Text: " "}, span{Text: r.translate("View its history"), Link: newNameView(query).URL})
	case r.query.Get("show") != "":
		v.List.Empty = r.markup("Nothing matches this filter.")
	default:
		// console.js replaces the URL with the one the browser sees, which differs behind a proxy.
		command := "holdfast --store holdfast://" + r.Host + " run " + r.caller.Prefix + "demo -- sleep 60"
		v.List.Empty = r.markup("No locks are held. Try: `%s`", escapeInvisible(command))
	}
}

// setHeadline reports the most serious current problem.
func (r *request) setHeadline(page *pageView, status monitor.Status, locks []*monitor.Lock) {
	v := page.Locks
	switch {
	case page.Store.Pause != nil:
		v.Headline = r.translate("Grants are paused")
		if remaining := page.Store.Pause.Remaining; remaining > 0 {
			v.Headline = r.sprintf("Grants are paused for another %s", r.duration(remaining))
		}
		v.Error = escapeInvisible(page.Store.Pause.Reason)
		v.Detail = r.markup("The store is making sure that no lock gets a second holder. Waiters are served afterward.")
	case page.Store.Err != nil:
		v.Headline, v.Error = r.translate("Locks cannot be acquired"), escapeInvisible(page.Store.Err.Error())
		v.Detail = r.markup("!!This daemon is failing its health check.!! Leases that cannot be renewed will expire.")
	case errors.Is(status.Err, holdfast.ErrUnsupported):
		v.Headline = r.translate("This store cannot list its locks")
	case status.Err != nil:
		v.Headline, v.Error = r.translate("Locks cannot be listed"), escapeInvisible(status.Err.Error())
	case status.ListedAt.IsZero():
		v.Headline = r.translate("Loading locks…")
	default:
		alerts := r.addAlerts(v, locks)
		if cluster := r.clusterPanel(); cluster != nil && cluster.Warn {
			v.Headline = r.translate("The cluster is degraded")
			v.Detail = []span{{Text: plainText(cluster.Answer), Link: "./overview"}}
		} else if alerts > 0 {
			v.Headline = r.plural(alerts, "1 lock needs attention", "%s locks need attention")
			page.Title = "(" + r.number(alerts) + ") " + page.Title
		} else if warnings := r.svc.Warnings(); len(warnings) > 0 {
			v.Headline = r.translate("This daemon needs attention")
			v.Detail = []span{{Text: warnings[0], Link: "./overview"}}
		} else {
			v.Headline = r.translate("All is well")
			v.Detail = r.markup("The store is granting locks, no wait exceeds a minute, and no hold is unusually long.")
		}
	}
}

// addAlerts describes the first few locks that need attention, and returns how many there are in total.
func (r *request) addAlerts(v *locksView, locks []*monitor.Lock) int {
	var alerts []*monitor.Lock
	for _, l := range locks {
		if l.HeldTooLong() || l.WaitedTooLong() {
			alerts = append(alerts, l)
		}
	}
	for _, l := range alerts[:min(len(alerts), maxAlerts)] {
		text := r.markup("%s %s", r.describeWaiters(l), r.describeHolders(l))
		if !l.WaitedTooLong() {
			text = r.markup("!!Held for %s (typically %s)!! by %s. %s",
				r.holdTime(&l.Holders[0]), r.duration(l.MedianHold), displayLabel(l.Holder()).Text, r.describeWaiters(l))
		}
		v.Alerts = append(v.Alerts, alertView{elementID("alert", l.Name), newNameView(l.Name), text})
	}
	if more := len(alerts) - maxAlerts; more > 0 {
		v.MoreAlerts = &link{Text: r.sprintf("and %s more", r.number(more)), URL: "./?show=long"}
		if alerts[maxAlerts].WaitedTooLong() {
			v.MoreAlerts.URL = "./?show=waited"
		}
	}
	return len(alerts)
}

func (r *request) describeWaiters(l *monitor.Lock) []span {
	if l.Waiting == 0 {
		return r.markup("No waiters.")
	}
	if l.Election() {
		return r.markup("%s on standby.", r.number(l.Waiting))
	}
	waited := r.since(l.WaitingSince(r.now))
	text := r.markup("%s waiting, the longest for %s.", r.number(l.Waiting), waited)
	if l.Waiting == 1 {
		text = r.markup("1 waiting for %s.", waited)
	}
	if l.WaitedTooLong() {
		text = r.markup("!!%s!!", text)
	}
	return text
}

func (r *request) describeHolders(l *monitor.Lock) []span {
	if len(l.Holders) == 0 {
		return r.markup("The lock is free.")
	}
	h := &l.Holders[0]
	label, held := displayLabel(h.Label).Text, r.holdTime(h)
	switch {
	case len(l.Holders) > 1:
		return r.markup("Held by **%s** and %s more, the longest for **%s**.", label, r.number(len(l.Holders)-1), held)
	case h.Released():
		return r.markup("Last held by **%s**: %s.", label, r.describeDelay(h))
	case l.MedianHold == 0 || l.Election():
		return r.markup("Held by **%s** for **%s**.", label, held)
	}
	return r.markup("Held by **%s** for **%s** (typically %s).", label, held, r.duration(l.MedianHold))
}

// holdTime formats the time since the grant, marked as an upper bound if it may include time spent waiting.
func (r *request) holdTime(h *monitor.Contender) []span {
	if h.MayIncludeWait() {
		return r.markup("at most %s", r.since(h.Since))
	}
	return r.markup("%s", r.since(h.Since))
}

// describeDelay describes a hold in a delayed release.
func (r *request) describeDelay(h *monitor.Contender) []span {
	return r.markup("released, free in %s", r.until(cmp.Or(h.Expiry, r.now)))
}

func (r *request) lockRow(l *monitor.Lock) lockRow {
	row := lockRow{
		ID: elementID("lock", l.Name), Name: newNameView(l.Name), Kind: r.lockKind(l),
		Election: l.Election(), HeldTooLong: l.HeldTooLong(), WaitedTooLong: l.WaitedTooLong(),
	}
	if len(l.Holders) > 0 {
		h := &l.Holders[0]
		row.Holder, row.Held, row.Since = displayLabel(h.Label), r.holdTime(h), r.clock(h.Since)
		if h.Released() {
			row.Held, row.Released = nil, r.describeDelay(h)
		} else if h.RenewalOverdue(l.SeenAt) {
			row.Overdue = r.markup("not renewed, expires in %s", r.until(h.Expiry))
		}
	}
	if more := len(l.Holders) - 1; more > 0 {
		row.MoreHolders = r.sprintf("+ %s more", r.number(more))
	}
	if l.Waiting > 0 && l.Election() {
		row.Waiting = r.sprintf("%s on standby", r.number(l.Waiting))
	} else if l.Waiting > 0 {
		row.Waiting, row.LongestWait = r.number(l.Waiting), r.since(l.WaitingSince(r.now))
	}
	return row
}

// lockKind returns the text of a lock's badge, or "" for an ordinary exclusive lock.
func (r *request) lockKind(l *monitor.Lock) string {
	switch limit := l.Limit(); {
	case l.Election():
		return r.translate("election")
	case limit < 0:
		return r.translate("shared")
	case limit > 1:
		return r.sprintf("semaphore %s of %s", r.number(len(l.Holders)), r.number(limit))
	}
	return ""
}
