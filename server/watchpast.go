package server

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
)

// What is remembered. Older things, and names where nothing happened for longest, are forgotten.
const (
	mostPasts  = 2000 // names
	mostLanes  = 6    // holders of a name in the last hour, by host and program, beside all others
	mostEvents = 50   // of a name
	mostNotes  = 1000 // of all
	slots      = 120  // of slot
	slot       = 30 * time.Second
)

// history is what happened. The mutex of watch guards it.
type history struct {
	pasts   map[string]*past
	fronts  map[string]*durations // of names with the same front
	forgot  time.Time             // the newest thing that happened to a forgotten name
	notes   []note
	minutes [24 * 60]minute
}

// past is the history of a name.
type past struct {
	since, touched time.Time
	holds          durations
	lanes          []track // by label
	waited         track
	notes          []note
	freed          freed // if at is set
}

// note is something that happened. Ordinary hand-overs are one note until something else happens.
type note struct {
	at, since time.Time
	kind      string // "released", "lost", "gave up", "freed" or "signed in"
	name, who string // who lost it, gave up, freed it or signed in
	from, why string // freed: from whom
	token     uint64
	took      time.Duration
	count     int
}

type freed struct {
	note
	ends  time.Time // when the old holder trusts its lease no longer
	ttl   time.Duration
	knows time.Time // when it noticed, if it holds its locks by this server
	after int       // holds that have ended since
}

type minute struct {
	at                     int64 // since 1970
	held, waiting, changes int
	wait                   time.Duration // the longest
}

// durations are those of the last holds.
type durations struct {
	took   [32]time.Duration
	tokens [32]uint64
	n      int
	median time.Duration // 0: to be found
}

func (d *durations) add(took time.Duration, token uint64) {
	d.took[d.n%len(d.took)], d.tokens[d.n%len(d.took)] = took, token
	d.n, d.median = d.n+1, 0
}

func (d *durations) usual() time.Duration {
	if d.median == 0 && d.n > 0 {
		all := d.took // a copy
		kept := all[:min(d.n, len(all))]
		slices.Sort(kept)
		d.median = max(kept[len(kept)/2], 1)
	}
	return d.median
}

// track is how much of each slot of the last hour somebody held a name.
type track struct {
	label   string
	last    int64 // slot since 1970
	share   [slots]float32
	longest [slots]time.Duration // that ended in it
}

func (t *track) add(from, to time.Time) {
	now := to.UnixNano() / int64(slot)
	for ; t.last < now; t.last++ {
		if t.last < now-slots {
			t.last = now - slots
		}
		t.share[(t.last+1)%slots], t.longest[(t.last+1)%slots] = 0, 0
	}
	for s := max(from.UnixNano()/int64(slot), t.last-slots+1); s <= now; s++ {
		begin := time.Unix(0, s*int64(slot))
		part := min(to.Sub(begin), slot) - max(from.Sub(begin), 0)
		t.share[s%slots] += float32(max(part, 0)) / float32(slot)
	}
	if now > t.last-slots {
		t.longest[now%slots] = max(t.longest[now%slots], to.Sub(from))
	}
}

// front is a name up to its last slash.
func front(name string) string { return name[:strings.LastIndexByte(name, '/')+1] }

func (w *watch) usual(name string) time.Duration {
	if p := w.pasts[name]; p != nil && p.holds.n >= 5 {
		return p.holds.usual()
	}
	if d := w.fronts[front(name)]; d != nil && d.n >= 5 && front(name) != "" { // else names have nothing in common
		return d.usual()
	}
	return 0
}

// past gives the history of a name, and forgets another one if there are too many.
func (w *watch) past(name string, now time.Time) *past {
	p := w.pasts[name]
	if p == nil {
		p = &past{since: w.reach()}
		w.pasts[name] = p
	}
	p.touched = now
	if len(w.pasts) > mostPasts {
		oldest, tried := name, 0
		for other, q := range w.pasts { // in random order
			if q.touched.Before(w.pasts[oldest].touched) {
				oldest = other
			}
			if tried++; tried == 16 {
				break
			}
		}
		if q := w.pasts[oldest]; q.touched.After(w.forgot) {
			w.forgot = q.touched
		}
		delete(w.pasts, oldest)
	}
	return p
}

// copyOf gives the history of a name to read, and to add to what goes on.
func (w *watch) copyOf(name string) *past {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.pasts[name]
	if p == nil {
		return &past{since: w.reach()}
	}
	c := *p
	c.notes, c.lanes = slices.Clone(p.notes), slices.Clone(p.lanes)
	return &c
}

// reach is since when the history of a name is complete of which nothing is known.
func (w *watch) reach() time.Time {
	if w.forgot.After(w.began) {
		return w.forgot
	}
	return w.began
}

func (w *watch) minute(now time.Time) *minute {
	at := now.Unix() / 60
	m := &w.minutes[at%int64(len(w.minutes))]
	if m.at != at {
		*m = minute{at: at}
	}
	return m
}

// note keeps something that happened to a name.
func (w *watch) note(p *past, n note) {
	if last := len(p.notes) - 1; n.kind == "released" && last >= 0 && p.notes[last].kind == n.kind {
		l := &p.notes[last]
		l.at, l.took, l.count = n.at, max(l.took, n.took), l.count+1
		return
	}
	n.count = 1
	if p.notes = append(p.notes, n); len(p.notes) > mostEvents {
		p.since = p.notes[0].at
		p.notes = slices.Delete(p.notes, 0, 1)
	}
	if n.kind == "lost" || n.kind == "freed" {
		w.record(n)
	}
}

// record keeps something for the log.
func (w *watch) record(n note) {
	if w.notes = append(w.notes, n); len(w.notes) > mostNotes {
		w.notes = slices.Delete(w.notes, 0, 1)
	}
}

// ended notes the end of a hold, once. kind is that of the note; "" makes none.
func (w *watch) ended(name, label string, token uint64, from, to time.Time, kind string) {
	p := w.past(name, to)
	known := token != 0 && slices.Contains(p.holds.tokens[:], token)
	lost := func(n note) bool { return n.kind == "lost" && n.token == token }
	if !known {
		p.holds.add(to.Sub(from), token)
		if len(w.fronts) > mostPasts {
			clear(w.fronts)
		}
		all := w.fronts[front(name)]
		if all == nil {
			all = &durations{}
			w.fronts[front(name)] = all
		}
		all.add(to.Sub(from), 0)
		p.lane(newClient(label).Text, mostLanes, to).add(from, to)
		w.minute(to).changes++
		p.freed.after++
	}
	switch {
	case token != 0 && token == p.freed.token:
		if kind == "lost" && p.freed.knows.IsZero() {
			p.freed.knows = to
		}
	case kind != "" && !known, kind == "lost" && !slices.ContainsFunc(p.notes, lost):
		w.note(p, note{at: to, since: from, kind: kind, name: name, who: label, token: token, took: to.Sub(from)})
	}
}

// lane gives the track of a label, or if there are most already, the one for all others, without a label.
func (p *past) lane(label string, most int, now time.Time) *track {
	p.lanes = slices.DeleteFunc(p.lanes, func(t track) bool { return t.last <= now.UnixNano()/int64(slot)-slots })
	i := slices.IndexFunc(p.lanes, func(t track) bool { return t.label == label })
	if i < 0 && len(p.lanes) >= most {
		label = ""
		i = slices.IndexFunc(p.lanes, func(t track) bool { return t.label == "" })
	}
	if i < 0 {
		i = len(p.lanes)
		p.lanes = append(p.lanes, track{label: label})
	}
	return &p.lanes[i]
}

// compare notes what happened to a lock between two looks.
func (w *watch) compare(old, now *lock) {
	same := len(old.holders) > 0
	for i := range old.holders {
		h := &old.holders[i]
		if h.in(now.holders) != nil {
			continue
		}
		same = false
		end, kind, alone := old.seen.Add(now.seen.Sub(old.seen)/2), "released", h.limit == 0 || h.limit == 1
		if p := w.pasts[old.name]; alone && p != nil && h.token < slices.Min(p.holds.tokens[:]) {
			continue // an event told of it, and of many more since
		}
		if len(now.holders) > 0 && alone {
			if next := now.holders[0].since; next.After(h.since) && next.Before(end) {
				end = next
			}
		}
		if h.failing(old.seen) && h.ends.Before(now.seen.Add(time.Second)) {
			end, kind = h.ends, "lost"
		}
		w.ended(old.name, h.label, h.token, h.since, end, kind)
	}
	for i := range old.waiters {
		q := &old.waiters[i]
		if q.in(now.waiters) != nil {
			continue
		}
		p, waited := w.past(old.name, now.seen), now.seen.Sub(q.since)
		p.waited.add(q.since, now.seen)
		if same && waited > 5*time.Second && q.in(now.holders) == nil {
			w.note(p, note{at: now.seen, kind: "gave up", name: old.name, who: q.label, took: waited})
		}
	}
}

// event takes over what this server has seen itself, which also happens between two looks. Some may be missed.
func (w *watch) event(e *event, missed uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.minute(e.Time).changes += int(min(missed, math.MaxInt32) / 2)
	if (e.Type == holdfast.EventReleased || e.Type == holdfast.EventLost) && e.Token != 0 {
		w.ended(e.Name, e.Label, e.Token, e.Time.Add(-e.Duration), e.Time, string(e.Type))
	}
}

// freed notes that who freed a lock of an owner.
func (w *watch) freed(who *Identity, name, owner, reason string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	n := note{at: now, kind: "freed", name: name, who: who.Name, why: reason}
	l, p := w.locks[name], w.past(name, now)
	if l != nil {
		if h := (&party{owner: owner}).in(l.holders); h != nil {
			n.from = h.label
			n.token = h.token
			w.ended(name, h.label, h.token, h.since, now, "")
			p.freed = freed{note: n, ends: h.ends, ttl: h.ttl}
			left := *l
			left.holders = slices.DeleteFunc(slices.Clone(l.holders), func(q party) bool { return q.owner == owner })
			w.locks[name] = &left
		}
	}
	w.note(p, n)
}

func (w *watch) signedIn(who *Identity, from string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.record(note{at: time.Now(), kind: "signed in", who: who.Name, from: from})
}
