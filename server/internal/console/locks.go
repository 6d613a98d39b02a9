package console

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/url"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

const blind = "This store cannot tell who holds its locks"

func newName(name string) lockName {
	n := lockName{Full: visible(name), URL: "/lock?name=" + url.QueryEscape(name)}
	n.Parts = strings.Split(n.Full, "/")
	return n
}

// id names something in the document, the same in each update.
func id(what ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(what, "\n")))
	return "x" + hex.EncodeToString(sum[:8])
}

var locksTable = table[*monitor.Lock]{
	search: "Name, host or program", one: "1 lock", more: "%s locks",
	filters: []filter[*monitor.Lock]{
		{"", "All", func(*monitor.Lock) bool { return true }},
		{"waited", "Waited for", func(l *monitor.Lock) bool { return l.Waiting > 0 && !l.Election() }},
		{"long", "Held long", func(l *monitor.Lock) bool { return l.Late }},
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
		"held":    func(a, b *monitor.Lock) int { return a.HeldSince(a.Seen).Compare(b.HeldSince(b.Seen)) },
		"waiting": func(a, b *monitor.Lock) int { return cmp.Compare(b.Waiting, a.Waiting) },
	},
	order:   "longest",
	matches: (*monitor.Lock).Matches,
}

func (r *request) locksPage(v *pageView) {
	status := r.monitor.Status()
	all, looked, answered, err := r.monitor.Locks(), status.ListedAt, status.RespondedAt, status.Err
	var mine, wrong []*monitor.Lock
	for _, l := range all {
		if strings.HasPrefix(l.Name, r.who.Prefix) {
			mine = append(mine, l)
			if l.Late || l.WaitsLong {
				wrong = append(wrong, l)
			}
		}
	}
	v.Page, v.Title, v.Locks = "locks", r.t("Locks")+" · Holdfast", &locksView{}
	if len(wrong) > 0 && err == nil {
		v.Title = "(" + r.number(len(wrong)) + ") " + v.Title
	}
	list, rows := locksTable.show(r, mine)
	v.List = list
	for _, l := range rows {
		v.Locks.Rows = append(v.Locks.Rows, r.row(l))
	}
	if r.now.Sub(looked) > 5*time.Second && !looked.IsZero() {
		v.Locks.AsOf = r.f("As it was at %s", r.clock(looked).Text)
	}
	r.headline(v.Locks, wrong, answered, err)
	switch {
	case looked.IsZero() && err == nil:
		v.Locks.Headline, v.Locks.Well = r.t("Looking at the store …"), ""
	case looked.IsZero(): // the headline says why
	case list.Query != "":
		list.Empty = append(r.say("Nothing matches “%s” now.", visible(list.Query)), part{Text: " "},
			part{Text: r.t("Look in the history"), Link: newName(list.Query).URL})
	case list.Hidden["show"] != "":
		list.Empty = r.say("There are none now.")
	default:
		scheme := "holdfast"
		if r.TLS != nil {
			scheme = "holdfasts"
		}
		try := "holdfast --store " + scheme + "://" + visible(r.Host) + " run demo -- sleep 60"
		list.Empty = r.say("Nothing is locked. Try: `%s`", try)
	}
}

// headline says what is wrong.
func (r *request) headline(v *locksView, wrong []*monitor.Lock, answered time.Time, err error) {
	switch {
	case errors.Is(err, holdfast.ErrUnsupported):
		v.Headline = r.t(blind)
		return
	case err != nil:
		v.Headline, v.DownWhy = r.t("The store does not answer"), visible(err.Error())
		v.Down = r.say("!!Nobody can take or renew a lock.!!")
		if !answered.IsZero() {
			v.Down = r.say("!!Nobody can take or renew a lock.!! Holders stop by %s at the latest.",
				r.clock(answered.Add(r.s.Locks.TTL())))
		}
		return
	case len(wrong) == 0:
		v.Headline = r.t("All is well")
		v.Well = r.t("Nobody waits longer than a minute, nothing is held far longer than usual, the store answers.")
		return
	}
	v.Headline = r.n(len(wrong), "1 lock needs a look", "%s locks need a look")
	for _, l := range wrong[:min(len(wrong), 5)] {
		text := r.say("%s %s", r.waits(l), r.holds(l))
		if !l.WaitsLong {
			text = r.say("!!Held for %s, usually %s,!! by %s. %s",
				r.since(l.HeldSince(r.now)), r.took(l.MedianHold), newClient(l.Holder()).Text, r.waits(l))
		}
		v.Wrong = append(v.Wrong, wrongView{id("wrong", l.Name), newName(l.Name), text})
	}
	if more := len(wrong) - 5; more > 0 {
		v.More = &link{Text: r.f("and %s more", r.number(more)), URL: "/?show=long"}
		if wrong[5].WaitsLong {
			v.More.URL = "/?show=waited"
		}
	}
}

// waits says in a sentence who waits.
func (r *request) waits(l *monitor.Lock) []part {
	if l.Waiting == 0 {
		return r.say("Nobody waits.")
	}
	if l.Election() {
		return r.say(r.n(l.Waiting, "1 stands by.", "%s stand by."))
	}
	since := r.since(l.WaitingSince(r.now))
	text := r.say("%s wait, the first for %s.", r.number(l.Waiting), since)
	if l.Waiting == 1 {
		text = r.say("1 waits, for %s.", since)
	}
	if l.WaitsLong {
		text = r.say("!!%s!!", text)
	}
	return text
}

// holds says in a sentence who holds a lock.
func (r *request) holds(l *monitor.Lock) []part {
	if len(l.Holders) == 0 {
		return r.say("Free. Nobody holds it.")
	}
	who, since := r.say("**%s**", newClient(l.Holder()).Text), r.since(l.HeldSince(r.now))
	if more := len(l.Holders) - 1; more > 0 {
		return r.say("%s and %s more hold it, the first for **%s**.", who, r.number(more), since)
	}
	if l.MedianHold == 0 || l.Election() {
		return r.say("%s has held it for **%s**.", who, since)
	}
	return r.say("%s has held it for **%s**, usually %s.", who, since, r.took(l.MedianHold))
}

func (r *request) row(l *monitor.Lock) lockRow {
	row := lockRow{
		ID: id("lock", l.Name), Name: newName(l.Name), Kind: r.kind(l),
		Late: l.Late, TooLong: l.WaitsLong, StandBy: l.Election(),
	}
	if len(l.Holders) > 0 {
		row.Holder, row.Held, row.Since = newClient(l.Holder()), r.since(l.HeldSince(r.now)), r.clock(l.HeldSince(r.now))
		if h := &l.Holders[0]; h.Failing(l.Seen) {
			row.Ends = r.say("not renewed, ends in %s", r.until(h.Expiry))
		}
	}
	if more := len(l.Holders) - 1; more > 0 {
		row.More = r.f("+ %s more", r.number(more))
	}
	if l.Waiting > 0 {
		if row.Waiting = r.number(l.Waiting); row.StandBy {
			row.Waiting = r.f("%s stand by", row.Waiting)
		} else {
			row.Longest = r.since(l.WaitingSince(r.now))
		}
	}
	return row
}

// kind tells what is special about a lock.
func (r *request) kind(l *monitor.Lock) string {
	switch limit := l.Limit(); {
	case l.Election():
		return r.t("election")
	case limit < 0:
		return r.t("shared")
	case limit > 1:
		return r.f("semaphore %s of %s", r.number(len(l.Holders)), r.number(limit))
	}
	return ""
}
