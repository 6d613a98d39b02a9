package console

import (
	"cmp"
	"net/url"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/format"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

const (
	maxNamedWaiters = 3
	staleAfter      = 5 * time.Second // an older listing is shown with its time
)

type locksView struct {
	Headline string // announced by screen readers, so it contains nothing that changes every second
	Detail   []span
	Error    string // from the store
	Alerts   []alertView
	AsOf     string // set if the listing is stale
	Rows     []lockRow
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
	LongestWait       []span

	Election, LongWait bool
}

var locksTable = table[*monitor.Lock]{
	search: "Name, host or program", singular: "1 lock", plural: "%s locks",
	filters: []filter[*monitor.Lock]{
		{"", "All", func(*monitor.Lock) bool { return true }},
		{"waited", "Contended", (*monitor.Lock).Contended},
		{"long", "Long-held", func(l *monitor.Lock) bool { return l.LongHeld }},
		{"shared", "Shared", func(l *monitor.Lock) bool { return l.Limit() == driver.SharedLimit }},
		{"semaphores", "Semaphores", func(l *monitor.Lock) bool { return l.Limit() > driver.ExclusiveLimit }},
		{"elections", "Elections", func(l *monitor.Lock) bool { return l.Election }},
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
		"waiting": func(a, b *monitor.Lock) int { return cmp.Compare(len(b.Waiters), len(a.Waiters)) },
	},
	order:   "longest",
	matches: (*monitor.Lock).Matches,
}

// visibleLocks returns the listed locks that the caller may view.
func (r *request) visibleLocks() []*monitor.Lock {
	hidden := func(l *monitor.Lock) bool { return !r.caller.CanView(l.Name) }
	return slices.DeleteFunc(slices.Clone(r.monitor.Locks()), hidden)
}

func (r *request) locksPage(v *pageView) {
	status := r.monitor.Status()
	locks := r.visibleLocks()
	v.Page = "locks"
	v.Title = r.translate("Locks") + " · Holdfast"
	v.Locks = &locksView{}
	r.setHeadline(v, status, locks)
	if status.Err != nil {
		r.asOf = status.ListedAt
	}
	v.List, locks = locksTable.show(r, locks)
	for _, l := range locks {
		v.Locks.Rows = append(v.Locks.Rows, r.lockRow(l))
	}
	if status.ListedAt.IsZero() {
		v.List.forgetCounts()
		return
	}
	if r.now.Sub(status.ListedAt) > staleAfter || status.Err != nil {
		v.Locks.AsOf = r.sprintf("As of %s", r.clock(status.ListedAt).Text)
	}
	query := v.List.Query
	switch {
	case status.Err != nil:
		v.List.Empty = r.markup("It is unknown which locks are held now.")
	case v.List.Empty != nil:
	case query != "":
		v.List.Empty = append(r.markup("No active locks match “%s”.", escapeInvisible(query)),
			span{Text: " "}, span{Text: r.translate("Search the audit log"), Link: "./log?q=" + url.QueryEscape(query)})
	case v.Store.Pause != nil:
		v.List.Empty = r.markup("No holder is on record.")
	default:
		// console.js replaces the URL with the one the browser sees, which differs behind a proxy.
		command := "holdfast --store holdfast://" + shellWordOr(r.Host, "HOST") + " run " +
			shellWordOr(r.caller.Prefix+"demo", "NAME") + " -- sleep 60"
		v.List.Empty = r.markup("No locks are held. Try: `%s`", command)
		if r.svc.Auth.Required() {
			v.List.Empty = r.markup("No locks are held. Set `HOLDFAST_ACCESS_TOKEN` to an access token with the role "+
				"user or admin, and try: `%s`", command)
		}
	}
}

// shellWordOr returns text if it is safe in a command that is pasted, and otherwise the placeholder.
func shellWordOr(text, placeholder string) string {
	if format.IsShellWord(text) {
		return text
	}
	return placeholder
}

// describeWaiters counts clients rather than waits, because a process takes one place for all of its callers.
func (r *request) describeWaiters(l *monitor.Lock) []span {
	if len(l.Waiters) == 0 {
		return r.describeEmptyQueue()
	}
	var named []span
	for i := range min(len(l.Waiters), maxNamedWaiters) {
		named = r.appendItem(named, r.markup("%s", displayLabel(l.Waiters[i].Label).Text))
	}
	if len(l.Waiters) > maxNamedWaiters {
		named = r.markup("%s and %s more", named, r.number(len(l.Waiters)-maxNamedWaiters))
	}
	if l.Election {
		return r.markup("On standby: %s.", named)
	}
	waited := r.longestWait(l)
	text := r.markup("%s clients waiting, the longest for %s", r.number(len(l.Waiters)), waited)
	if len(l.Waiters) == 1 {
		text = r.markup("1 client waiting for %s", waited)
	}
	if l.LongWait {
		text = r.markup("!!%s!!", text)
	}
	return r.markup("%s: %s.", text, named)
}

func (r *request) describeEmptyQueue() []span {
	if !r.svc.Info().Fair {
		return r.markup("The store does not show every waiter.")
	}
	return r.markup("The queue is empty.")
}

func (r *request) describeHolders(l *monitor.Lock) []span {
	switch {
	case len(l.Holders) == 0 && l.Pause != nil:
		return r.markup("No holder is on record, but the lock may still be in use.")
	case len(l.Holders) == 0:
		return r.markup("The lock is free.")
	}
	h := &l.Holders[0]
	label := displayLabel(h.Label).Text
	held := r.holdTime(h)
	switch {
	case len(l.Holders) > 1:
		return r.markup("Held by **%s** and %s more, the longest for **%s**.", label, r.number(len(l.Holders)-1), held)
	case h.Released():
		return r.markup("Last held by **%s**: %s.", label, r.describeDelay(h))
	}
	return r.markup("Held by **%s** for **%s**.", label, held)
}

// holdTime formats the time since the grant, marked as an upper bound if it may include time spent waiting.
func (r *request) holdTime(h *monitor.Contender) []span {
	if h.MayIncludeWait() {
		return r.markup("at most %s", r.since(h.Since))
	}
	return r.markup("%s", r.since(h.Since))
}

// longestWait formats the longest wait for a lock that has waiters.
func (r *request) longestWait(l *monitor.Lock) []span {
	return r.waitTime(l.WaitingSince(r.now), l.WaitIsLowerBound())
}

func (r *request) waitTime(since time.Time, isLowerBound bool) []span {
	if isLowerBound {
		return r.markup("at least %s", r.since(since))
	}
	return r.markup("%s", r.since(since))
}

// describeDelay describes a hold in a delayed release.
func (r *request) describeDelay(h *monitor.Contender) []span {
	return r.markup("released, free in %s", r.until(cmp.Or(h.Expiry, r.now)))
}

func (r *request) lockRow(l *monitor.Lock) lockRow {
	row := lockRow{
		ID: elementID("lock", l.Name), Name: newNameView(l.Name), Kind: r.lockKind(l),
		Election: l.Election, LongWait: l.LongWait,
	}
	if len(l.Holders) > 0 {
		h := &l.Holders[0]
		row.Holder = displayLabel(h.Label)
		row.Held = r.holdTime(h)
		row.Since = r.clock(h.Since)
		if h.Released() {
			row.Held = nil
			row.Released = r.describeDelay(h)
		} else if h.RenewalOverdue(l.SeenAt) {
			row.Overdue = r.markup("not renewed, expires in %s", r.until(h.Expiry))
		}
	}
	if more := len(l.Holders) - 1; more > 0 {
		row.MoreHolders = r.sprintf("+ %s more", r.number(more))
	}
	if len(l.Waiters) > 0 && l.Election {
		row.Waiting = r.sprintf("%s on standby", r.number(len(l.Waiters)))
	} else if len(l.Waiters) > 0 {
		row.Waiting = r.number(len(l.Waiters))
		row.LongestWait = r.longestWait(l)
	}
	return row
}

// lockKind returns the text of a lock's badge, or "" for an ordinary exclusive lock.
func (r *request) lockKind(l *monitor.Lock) string {
	limit := l.Limit()
	switch {
	case l.Election:
		return r.translate("election")
	case limit == driver.SharedLimit:
		return r.translate("shared")
	case limit > driver.ExclusiveLimit:
		return r.sprintf("semaphore %s of %s", r.number(len(l.Holders)), r.number(limit))
	}
	return ""
}
