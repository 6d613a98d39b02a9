package console

import (
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/token"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

const maxHolders = 20 // that the page of a lock shows

func (r *request) lockPage(v *pageView) {
	name := r.query.Get("name")
	v.Page, v.Title = "lock", escapeInvisible(name)+" · Holdfast"
	if name == "" || r.caller.Authorize(auth.View, name) != nil {
		r.status, v.Page, v.Live, v.Error = http.StatusNotFound, "error", "", r.translate("You may not see this lock.")
		return
	}
	l, err := r.monitor.Lock(r.Context(), name)
	old := ""
	if err != nil {
		l = r.monitor.LastSeen(name)
		old = r.sprintf("This is old, since the store does not answer: %s", escapeInvisible(err.Error()))
		if errors.Is(err, holdfast.ErrUnsupported) {
			old = r.translate(cannotList)
		}
	}
	p := r.monitor.History(name)
	r.now = time.Now()
	v.Lock = &lockView{
		Name: newNameView(name), Old: old, Answer: r.markup("%s %s", r.describeHolders(l), r.describeWaiters(l)), Picture: r.timeline(l, p),
		Events: r.events(l, p), Since: r.sprintf("History since %s", r.dateTime(p.Since)), Freed: r.breakOutcome(l, p),
	}
	for i, q := range l.Waiters {
		v.Lock.Queue = append(v.Lock.Queue, waiterRow{
			elementID("waiter", q.Owner, q.Label, q.Since.String()), i + 1, newLabelView(q.Label), r.since(q.Since),
		})
	}
	for i := range l.Holders[:min(len(l.Holders), maxHolders)] {
		v.Lock.Holders = append(v.Lock.Holders, r.holder(l, &l.Holders[i]))
	}
}

// holder tells all about one holder, and whether it is safe to free the lock from it.
func (r *request) holder(l *monitor.Lock, h *monitor.Contender) holderView {
	c := newLabelView(h.Label)
	v := holderView{ID: elementID("holder", h.Owner, h.Label), Process: c.PID, Since: r.clock(h.Since)}
	v.Host, v.Program, _ = strings.Cut(c.Text, "/")
	if h.Token != 0 {
		v.Token = strconv.FormatUint(h.Token, 10)
	}
	renewed := r.since(h.Expiry.Add(-h.TTL))
	if !h.Expiry.IsZero() {
		v.Lease = r.markup("renewed %s ago, %s left", renewed, r.until(h.Expiry))
	}
	v.Others = &link{Text: r.sprintf("All locks of %s", v.Host), URL: "./?q=" + url.QueryEscape(v.Host+"/")}
	switch {
	case h.Failing(r.now):
		v.Safe = r.markup("**No need: it frees itself in %s.** The holder no longer renews.", r.until(h.Expiry))
	case l.Waiting == 0:
		v.Safe = r.markup("**No need: nobody waits.**")
	case h.Expiry.IsZero():
		v.Safe = r.markup("!!Only with care: the holder is alive.!! It works or hangs. Look at its log first.")
	default:
		v.Safe = r.markup("!!Only with care: the holder is alive.!! It renewed its lease %s ago, so it works or hangs. "+
			"Look at its log first.", renewed)
	}
	old := c.Text
	if len(l.Waiters) > 0 {
		next := newLabelView(l.Waiters[0].Label).Text
		if next == old { // two processes of one program
			old, next = escapeInvisible(h.Label), escapeInvisible(l.Waiters[0].Label)
		}
		v.IfFreed = append(v.IfFreed, r.markup("**%s** gets it at once.", next))
	}
	ttl := h.TTL
	if ttl == 0 {
		ttl = r.svc.Locks.TTL()
	}
	v.IfFreed = append(v.IfFreed, r.markup("**%s is not stopped.** It learns of it within %s, at worst %s. "+
		"Until then both may change the same data, unless that checks the token.", old, r.duration(ttl/3), r.duration(ttl)))
	switch {
	case r.caller.Authorize(auth.Break, l.Name) != nil:
		v.Refused = r.translate("An admin can free it.")
		return v
	case !r.svc.Store.Info().Break:
		v.Refused = r.translate("This store cannot free the lock of another.")
		return v
	}
	v.Owner = h.Owner
	v.Form = &breakForm{URL: newNameView(l.Name).URL, Owner: h.Owner, Token: v.Token, Type: l.Name}
	if len(l.Name) > 40 || strings.ContainsFunc(l.Name, func(c rune) bool { return c <= ' ' || c > '~' }) {
		if v.Form.Type = v.Token; v.Token == "" {
			v.Form.Type = "free"
		}
	}
	return v
}

// freeLock frees a lock from the holder that the form shows, or gives the page again with what is wrong.
func (r *request) breakLock(v *pageView) {
	name, owner := r.query.Get("name"), r.PostFormValue("owner")
	r.lockPage(v)
	if v.Lock == nil {
		return
	}
	r.status = http.StatusUnprocessableEntity
	if r.caller.Authorize(auth.Break, name) != nil {
		r.status, v.Error = http.StatusForbidden, r.translate("You may look, not free.")
		return
	}
	i := slices.IndexFunc(v.Lock.Holders, func(h holderView) bool { return h.Form != nil && h.Owner == owner })
	if i < 0 || store(v.Lock.Holders[i].Token) != store(r.PostFormValue("token")) {
		r.holderChanged(v)
		return
	}
	f := v.Lock.Holders[i].Form
	f.Open, f.Typed, f.Reason = true, r.PostFormValue("typed"), strings.TrimSpace(r.PostFormValue("reason"))
	if strings.TrimSpace(f.Typed) != f.Type {
		f.TypedError = r.translate("That is not the name.")
		if f.Type != name {
			f.TypedError = r.sprintf("That is not “%s”.", f.Type)
		}
	}
	if f.Reason == "" {
		f.ReasonError = r.translate("Say why. It goes to the log.")
	}
	if f.TypedError+f.ReasonError != "" {
		return
	}
	switch err := r.svc.Break(r.Context(), r.caller, name, owner, f.Reason); {
	case err == nil:
		r.redirect = newNameView(name).URL
	case errors.Is(err, holdfast.ErrLost):
		r.lockPage(v)
		r.holderChanged(v)
	case errors.Is(err, holdfast.ErrUnavailable):
		v.Error = r.translate("Nobody knows yet whether it was freed: the store did not answer. Look again.")
	default:
		v.Error = escapeInvisible(err.Error())
	}
}

// store is the part of a token that the store gave. The rest changes when goroutines of a process hand a lock over.
func store(text string) uint64 {
	n, _ := strconv.ParseUint(text, 10, 64)
	storeToken, _ := token.Unpack(n)
	return storeToken
}

func (r *request) holderChanged(v *pageView) {
	if r.status = http.StatusConflict; len(v.Lock.Holders) == 0 {
		v.Error = r.translate("Not freed: it is free already.")
		return
	}
	h := v.Lock.Holders[0]
	v.Error = r.sprintf("Not freed: it changed hands meanwhile. %s holds it now.", strings.TrimSuffix(h.Host+"/"+h.Program, "/"))
}

// freed tells what became of a lock that a person freed.
func (r *request) breakOutcome(l *monitor.Lock, p *monitor.History) *breakView {
	f := p.Freed
	if f.At.IsZero() || r.now.Sub(f.At) > 10*time.Minute {
		return nil
	}
	v := &breakView{Headline: r.markup("%s freed it at %s", escapeInvisible(f.Who), r.clock(f.At))}
	if f.Who == r.caller.Name {
		v.Headline = r.markup("You freed it at %s", r.clock(f.At))
	}
	add := func(ok bool, text string, args ...any) {
		v.Lines = append(v.Lines, checkItem{OK: ok, Text: r.markup(text, args...)})
	}
	switch had := f.After + len(l.Holders); {
	case had > 0:
		add(true, r.plural(had, "The queue moves: 1 has had it since.", "The queue moves: %s have had it since."))
	case l.Waiting == 0:
		add(true, "Nobody waits.")
	default:
		add(false, "Nobody has taken it yet.")
	}
	who, soon := newLabelView(f.From).Text, f.At.Add(f.TTL/3)
	switch {
	case !f.NoticedAt.IsZero():
		add(true, "%s knows since %s.", who, r.clock(f.NoticedAt))
	case f.Expiry.IsZero():
		add(false, "**%s may not know yet.** Look at its log.", who)
	case r.now.After(f.Expiry):
		add(true, "The lease of %s has ended.", who)
	case r.now.After(soon):
		add(false, "**%s may not know yet.** It learns of it at %s at the latest.", who, r.clock(f.Expiry))
	default:
		add(false, "**%s does not know yet.** It learns of it within %s, at worst at %s.",
			who, r.until(soon), r.clock(f.Expiry))
	}
	return v
}

// events tells what happened, the newest first.
func (r *request) events(l *monitor.Lock, p *monitor.History) (list []eventRow) {
	var notes []monitor.Note
	for i := range l.Holders[:min(len(l.Holders), maxHolders)] {
		h := &l.Holders[i]
		notes = append(notes, monitor.Note{At: h.Since, Kind: "took", Who: h.Label, Token: h.Token})
	}
	notes = append(notes, p.Notes...)
	slices.SortStableFunc(notes, func(a, b monitor.Note) int { return b.At.Compare(a.At) })
	for _, n := range notes {
		e := eventRow{Time: r.clock(n.At), Who: newLabelView(n.Who), Quiet: n.Kind == "released", Bad: n.Kind == "lost"}
		switch {
		case n.Kind == "took" && n.Token == 0:
			e.Text = r.markup("took it")
		case n.Kind == "took":
			e.Text = r.markup("took it, token %s", n.Token)
		case n.Kind == "lost":
			e.Text = r.markup("lost it after %s", r.duration(n.Duration))
		case n.Kind == "gave up":
			e.Text = r.markup("gave up after %s", r.duration(n.Duration))
		case n.Kind == "freed":
			e.Text = r.markup("freed it from %s: “%s”", newLabelView(n.From).Text, escapeInvisible(n.Reason))
		case n.Count == 1:
			e.Text = r.markup("had it for %s", r.duration(n.Duration))
		default:
			e.Who, e.Text = labelView{}, r.markup("%s ordinary hand-overs since %s, longest %s",
				r.number(n.Count), r.clock(n.Since), r.duration(n.Duration))
		}
		list = append(list, e)
	}
	return list
}
