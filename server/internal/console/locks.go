package console

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

const cannotList = "This store cannot tell who holds its locks"

func newNameView(name string) nameView {
	n := nameView{Full: escapeInvisible(name), URL: "./lock?name=" + url.QueryEscape(name)}
	n.Parts = strings.Split(n.Full, "/")
	return n
}

// id names something in the document, the same in each update.
func elementID(what ...string) string {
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
		if strings.HasPrefix(l.Name, r.caller.Prefix) {
			mine = append(mine, l)
			if l.Late || l.WaitsLong {
				wrong = append(wrong, l)
			}
		}
	}
	v.Page, v.Title, v.Locks = "locks", r.translate("Locks")+" · Holdfast", &locksView{}
	if len(wrong) > 0 && err == nil {
		v.Title = "(" + r.number(len(wrong)) + ") " + v.Title
	}
	list, rows := locksTable.show(r, mine)
	v.List = list
	for _, l := range rows {
		v.Locks.Rows = append(v.Locks.Rows, r.row(l))
	}
	if r.now.Sub(looked) > 5*time.Second && !looked.IsZero() {
		v.Locks.AsOf = r.sprintf("As it was at %s", r.clock(looked).Text)
	}
	r.headline(v.Locks, wrong, answered, err)
	switch {
	case looked.IsZero() && err == nil:
		v.Locks.Headline, v.Locks.Well = r.translate("Looking at the store …"), ""
	case looked.IsZero(): // the headline says why
	case list.Query != "":
		list.Empty = append(r.markup("Nothing matches “%s” now.", escapeInvisible(list.Query)), span{Text: " "},
			span{Text: r.translate("Look in the history"), Link: newNameView(list.Query).URL})
	case list.Hidden["show"] != "":
		list.Empty = r.markup("There are none now.")
	default:
		scheme := "holdfast"
		if r.usesTLS() {
			scheme = "holdfasts"
		}
		try := "holdfast --store " + scheme + "://" + escapeInvisible(r.Host) + " run demo -- sleep 60"
		list.Empty = r.markup("Nothing is locked. Try: `%s`", try)
	}
}

// headline says what is wrong.
func (r *request) headline(v *locksView, wrong []*monitor.Lock, answered time.Time, err error) {
	switch {
	case errors.Is(err, holdfast.ErrUnsupported):
		v.Headline = r.translate(cannotList)
		return
	case err != nil:
		v.Headline, v.DownWhy = r.translate("The store does not answer"), escapeInvisible(err.Error())
		v.Down = r.markup("!!Nobody can take or renew a lock.!!")
		if !answered.IsZero() {
			v.Down = r.markup("!!Nobody can take or renew a lock.!! Holders stop by %s at the latest.",
				r.clock(answered.Add(r.svc.Locks.TTL())))
		}
		return
	case len(wrong) == 0:
		v.Headline = r.translate("All is well")
		v.Well = r.translate("Nobody waits longer than a minute, nothing is held far longer than usual, the store answers.")
		return
	}
	v.Headline = r.plural(len(wrong), "1 lock needs a look", "%s locks need a look")
	for _, l := range wrong[:min(len(wrong), 5)] {
		text := r.markup("%s %s", r.describeWaiters(l), r.describeHolders(l))
		if !l.WaitsLong {
			text = r.markup("!!Held for %s, usually %s,!! by %s. %s",
				r.since(l.HeldSince(r.now)), r.duration(l.MedianHold), newLabelView(l.Holder()).Text, r.describeWaiters(l))
		}
		v.Wrong = append(v.Wrong, alertView{elementID("wrong", l.Name), newNameView(l.Name), text})
	}
	if more := len(wrong) - 5; more > 0 {
		v.More = &link{Text: r.sprintf("and %s more", r.number(more)), URL: "./?show=long"}
		if wrong[5].WaitsLong {
			v.More.URL = "./?show=waited"
		}
	}
}

// waits says in a sentence who waits.
func (r *request) describeWaiters(l *monitor.Lock) []span {
	if l.Waiting == 0 {
		return r.markup("Nobody waits.")
	}
	if l.Election() {
		return r.markup(r.plural(l.Waiting, "1 stands by.", "%s stand by."))
	}
	since := r.since(l.WaitingSince(r.now))
	text := r.markup("%s wait, the first for %s.", r.number(l.Waiting), since)
	if l.Waiting == 1 {
		text = r.markup("1 waits, for %s.", since)
	}
	if l.WaitsLong {
		text = r.markup("!!%s!!", text)
	}
	return text
}

// holds says in a sentence who holds a lock.
func (r *request) describeHolders(l *monitor.Lock) []span {
	if len(l.Holders) == 0 {
		return r.markup("Free. Nobody holds it.")
	}
	who, since := r.markup("**%s**", newLabelView(l.Holder()).Text), r.since(l.HeldSince(r.now))
	if more := len(l.Holders) - 1; more > 0 {
		return r.markup("%s and %s more hold it, the first for **%s**.", who, r.number(more), since)
	}
	if l.MedianHold == 0 || l.Election() {
		return r.markup("%s has held it for **%s**.", who, since)
	}
	return r.markup("%s has held it for **%s**, usually %s.", who, since, r.duration(l.MedianHold))
}

func (r *request) row(l *monitor.Lock) lockRow {
	row := lockRow{
		ID: elementID("lock", l.Name), Name: newNameView(l.Name), Kind: r.kind(l),
		Late: l.Late, TooLong: l.WaitsLong, StandBy: l.Election(),
	}
	if len(l.Holders) > 0 {
		row.Holder, row.Held, row.Since = newLabelView(l.Holder()), r.since(l.HeldSince(r.now)), r.clock(l.HeldSince(r.now))
		if h := &l.Holders[0]; h.Failing(l.Seen) {
			row.Ends = r.markup("not renewed, ends in %s", r.until(h.Expiry))
		}
	}
	if more := len(l.Holders) - 1; more > 0 {
		row.More = r.sprintf("+ %s more", r.number(more))
	}
	if l.Waiting > 0 {
		if row.Waiting = r.number(l.Waiting); row.StandBy {
			row.Waiting = r.sprintf("%s stand by", row.Waiting)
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
		return r.translate("election")
	case limit < 0:
		return r.translate("shared")
	case limit > 1:
		return r.sprintf("semaphore %s of %s", r.number(len(l.Holders)), r.number(limit))
	}
	return ""
}
func (r *request) storeStatus() storeView {
	status := r.monitor.Status()
	name := storeName(r.svc.Store.Info().Name)
	if status.Err != nil && !errors.Is(status.Err, holdfast.ErrUnsupported) || r.svc.Down() {
		return storeView{Down: true, Text: r.sprintf("%s does not answer", name)}
	}
	v := storeView{Text: r.sprintf("%s answers", name)}
	if status.Latency > 0 {
		v.Took = strconv.FormatFloat(float64(status.Latency)/1e6, 'f', 1, 64) + " ms"
	}
	return v
}
