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

const mostHolders = 20 // that the page of a lock shows

func (r *request) lockPage(v *pageView) {
	name := r.values.Get("name")
	v.Page, v.Title = "lock", visible(name)+" · Holdfast"
	if name == "" || r.who.Authorize(auth.View, name) != nil {
		r.status, v.Page, v.Live, v.Error = http.StatusNotFound, "missing", "", r.t("You may not see this lock.")
		return
	}
	l, err := r.monitor.Lock(r.Context(), name)
	old := ""
	if err != nil {
		l = r.monitor.LastSeen(name)
		old = r.f("This is old, since the store does not answer: %s", visible(err.Error()))
		if errors.Is(err, holdfast.ErrUnsupported) {
			old = r.t(blind)
		}
	}
	p := r.monitor.History(name)
	r.now = time.Now()
	v.Lock = &lockView{
		Name: newName(name), Old: old, Answer: r.say("%s %s", r.holds(l), r.waits(l)), Picture: r.picture(l, p),
		Events: r.events(l, p), Since: r.f("History since %s", r.day(p.Since)), Freed: r.freed(l, p),
	}
	for i, q := range l.Waiters {
		v.Lock.Queue = append(v.Lock.Queue, queued{
			id("waiter", q.Owner, q.Label, q.Since.String()), i + 1, newClient(q.Label), r.since(q.Since),
		})
	}
	for i := range l.Holders[:min(len(l.Holders), mostHolders)] {
		v.Lock.Holders = append(v.Lock.Holders, r.holder(l, &l.Holders[i]))
	}
}

// holder tells all about one holder, and whether it is safe to free the lock from it.
func (r *request) holder(l *monitor.Lock, h *monitor.Contender) holderView {
	c := newClient(h.Label)
	v := holderView{ID: id("holder", h.Owner, h.Label), Process: c.PID, Since: r.clock(h.Since)}
	v.Host, v.Program, _ = strings.Cut(c.Text, "/")
	if h.Token != 0 {
		v.Token = strconv.FormatUint(h.Token, 10)
	}
	renewed := r.since(h.Expiry.Add(-h.TTL))
	if !h.Expiry.IsZero() {
		v.Lease = r.say("renewed %s ago, %s left", renewed, r.until(h.Expiry))
	}
	v.Others = &link{Text: r.f("All locks of %s", v.Host), URL: "/?q=" + url.QueryEscape(v.Host+"/")}
	switch {
	case h.Failing(r.now):
		v.Safe = r.say("**No need: it frees itself in %s.** The holder no longer renews.", r.until(h.Expiry))
	case l.Waiting == 0:
		v.Safe = r.say("**No need: nobody waits.**")
	case h.Expiry.IsZero():
		v.Safe = r.say("!!Only with care: the holder is alive.!! It works or hangs. Look at its log first.")
	default:
		v.Safe = r.say("!!Only with care: the holder is alive.!! It renewed its lease %s ago, so it works or hangs. "+
			"Look at its log first.", renewed)
	}
	old := c.Text
	if len(l.Waiters) > 0 {
		next := newClient(l.Waiters[0].Label).Text
		if next == old { // two processes of one program
			old, next = visible(h.Label), visible(l.Waiters[0].Label)
		}
		v.IfFreed = append(v.IfFreed, r.say("**%s** gets it at once.", next))
	}
	ttl := h.TTL
	if ttl == 0 {
		ttl = r.s.Locks.TTL()
	}
	v.IfFreed = append(v.IfFreed, r.say("**%s is not stopped.** It learns of it within %s, at worst %s. "+
		"Until then both may change the same data, unless that checks the token.", old, r.took(ttl/3), r.took(ttl)))
	switch {
	case r.who.Authorize(auth.Break, l.Name) != nil:
		v.Refused = r.t("An admin can free it.")
		return v
	case !r.s.Store.Info().Break:
		v.Refused = r.t("This store cannot free the lock of another.")
		return v
	}
	v.Owner = h.Owner
	v.Form = &freeForm{URL: newName(l.Name).URL, Owner: h.Owner, Token: v.Token, Type: l.Name}
	if len(l.Name) > 40 || strings.ContainsFunc(l.Name, func(c rune) bool { return c <= ' ' || c > '~' }) {
		if v.Form.Type = v.Token; v.Token == "" {
			v.Form.Type = "free"
		}
	}
	return v
}

// freeLock frees a lock from the holder that the form shows, or gives the page again with what is wrong.
func (r *request) freeLock(v *pageView) {
	name, owner := r.values.Get("name"), r.PostFormValue("owner")
	r.lockPage(v)
	if v.Lock == nil {
		return
	}
	r.status = http.StatusUnprocessableEntity
	if r.who.Authorize(auth.Break, name) != nil {
		r.status, v.Error = http.StatusForbidden, r.t("You may look, not free.")
		return
	}
	i := slices.IndexFunc(v.Lock.Holders, func(h holderView) bool { return h.Form != nil && h.Owner == owner })
	if i < 0 || store(v.Lock.Holders[i].Token) != store(r.PostFormValue("token")) {
		r.changed(v)
		return
	}
	f := v.Lock.Holders[i].Form
	f.Open, f.Typed, f.Reason = true, r.PostFormValue("typed"), strings.TrimSpace(r.PostFormValue("reason"))
	if strings.TrimSpace(f.Typed) != f.Type {
		f.TypedError = r.t("That is not the name.")
		if f.Type != name {
			f.TypedError = r.f("That is not “%s”.", f.Type)
		}
	}
	if f.Reason == "" {
		f.ReasonError = r.t("Say why. It goes to the log.")
	}
	if f.TypedError+f.ReasonError != "" {
		return
	}
	switch err := r.s.Break(r.Context(), r.who, name, owner, f.Reason); {
	case err == nil:
		r.next = newName(name).URL
	case errors.Is(err, holdfast.ErrLost):
		r.lockPage(v)
		r.changed(v)
	case errors.Is(err, holdfast.ErrUnavailable):
		v.Error = r.t("Nobody knows yet whether it was freed: the store did not answer. Look again.")
	default:
		v.Error = visible(err.Error())
	}
}

// store is the part of a token that the store gave. The rest changes when goroutines of a process hand a lock over.
func store(text string) uint64 {
	n, _ := strconv.ParseUint(text, 10, 64)
	storeToken, _ := token.Unpack(n)
	return storeToken
}

func (r *request) changed(v *pageView) {
	if r.status = http.StatusConflict; len(v.Lock.Holders) == 0 {
		v.Error = r.t("Not freed: it is free already.")
		return
	}
	h := v.Lock.Holders[0]
	v.Error = r.f("Not freed: it changed hands meanwhile. %s holds it now.", strings.TrimSuffix(h.Host+"/"+h.Program, "/"))
}

// freed tells what became of a lock that a person freed.
func (r *request) freed(l *monitor.Lock, p *monitor.History) *freedView {
	f := p.Freed
	if f.At.IsZero() || r.now.Sub(f.At) > 10*time.Minute {
		return nil
	}
	v := &freedView{Headline: r.say("%s freed it at %s", visible(f.Who), r.clock(f.At))}
	if f.Who == r.who.Name {
		v.Headline = r.say("You freed it at %s", r.clock(f.At))
	}
	add := func(ok bool, text string, args ...any) {
		v.Lines = append(v.Lines, checked{OK: ok, Text: r.say(text, args...)})
	}
	switch had := f.After + len(l.Holders); {
	case had > 0:
		add(true, r.n(had, "The queue moves: 1 has had it since.", "The queue moves: %s have had it since."))
	case l.Waiting == 0:
		add(true, "Nobody waits.")
	default:
		add(false, "Nobody has taken it yet.")
	}
	who, soon := newClient(f.From).Text, f.At.Add(f.TTL/3)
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
func (r *request) events(l *monitor.Lock, p *monitor.History) (list []happening) {
	var notes []monitor.Note
	for i := range l.Holders[:min(len(l.Holders), mostHolders)] {
		h := &l.Holders[i]
		notes = append(notes, monitor.Note{At: h.Since, Kind: "took", Who: h.Label, Token: h.Token})
	}
	notes = append(notes, p.Notes...)
	slices.SortStableFunc(notes, func(a, b monitor.Note) int { return b.At.Compare(a.At) })
	for _, n := range notes {
		e := happening{Time: r.clock(n.At), Who: newClient(n.Who), Quiet: n.Kind == "released", Bad: n.Kind == "lost"}
		switch {
		case n.Kind == "took" && n.Token == 0:
			e.Text = r.say("took it")
		case n.Kind == "took":
			e.Text = r.say("took it, token %s", n.Token)
		case n.Kind == "lost":
			e.Text = r.say("lost it after %s", r.took(n.Duration))
		case n.Kind == "gave up":
			e.Text = r.say("gave up after %s", r.took(n.Duration))
		case n.Kind == "freed":
			e.Text = r.say("freed it from %s: “%s”", newClient(n.From).Text, visible(n.Reason))
		case n.Count == 1:
			e.Text = r.say("had it for %s", r.took(n.Duration))
		default:
			e.Who, e.Text = client{}, r.say("%s ordinary hand-overs since %s, longest %s",
				r.number(n.Count), r.clock(n.Since), r.took(n.Duration))
		}
		list = append(list, e)
	}
	return list
}
