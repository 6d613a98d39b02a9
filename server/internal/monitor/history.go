package monitor

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/service"
)

// What is remembered. Older things, and names where nothing happened for longest, are forgotten.
const (
	mostPasts  = 2000 // names
	MaxLanes   = 6    // holders of a name in the last hour, by host and program, beside all others
	mostEvents = 50   // of a name
	MaxNotes   = 1000 // of all
	Slots      = 120  // of slot
	Slot       = 30 * time.Second
)

// history is what happened. The mutex of watch guards it.
type history struct {
	pasts   map[string]*History
	fronts  map[string]*durations // of names with the same front
	forgot  time.Time             // the newest thing that happened to a forgotten name
	notes   []Note
	minutes [24 * 60]Minute
}

// History is the history of a name.
type History struct {
	Since, touched time.Time
	holds          durations
	Lanes          []Track // by label
	Waited         Track
	Notes          []Note
	Freed          freed // if at is set
}

// Note is something that happened. Ordinary hand-overs are one note until something else happens.
type Note struct {
	At, Since    time.Time
	Kind         string // "released", "lost", "gave up", "freed" or "signed in"
	Name, Who    string // who lost it, gave up, freed it or signed in
	From, Reason string // freed: from whom
	Token        uint64
	Duration     time.Duration
	Count        int
}

type freed struct {
	Note
	Expiry    time.Time // when the old holder trusts its lease no longer
	TTL       time.Duration
	NoticedAt time.Time // when it noticed, if it holds its locks by this server
	After     int       // holds that have ended since
}

type Minute struct {
	At                     int64 // since 1970
	Held, Waiting, Changes int
	Wait                   time.Duration // the longest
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

// Track is how much of each slot of the last hour somebody held a name.
type Track struct {
	Label   string
	last    int64 // slot since 1970
	share   [Slots]float32
	longest [Slots]time.Duration // that ended in it
}

func (t *Track) Add(from, to time.Time) {
	now := to.UnixNano() / int64(Slot)
	for ; t.last < now; t.last++ {
		if t.last < now-Slots {
			t.last = now - Slots
		}
		t.share[(t.last+1)%Slots], t.longest[(t.last+1)%Slots] = 0, 0
	}
	for s := max(from.UnixNano()/int64(Slot), t.last-Slots+1); s <= now; s++ {
		begin := time.Unix(0, s*int64(Slot))
		part := min(to.Sub(begin), Slot) - max(from.Sub(begin), 0)
		t.share[s%Slots] += float32(max(part, 0)) / float32(Slot)
	}
	if now > t.last-Slots {
		t.longest[now%Slots] = max(t.longest[now%Slots], to.Sub(from))
	}
}

// front is a name up to its last slash.
func front(name string) string { return name[:strings.LastIndexByte(name, '/')+1] }

func (w *Monitor) usual(name string) time.Duration {
	if p := w.pasts[name]; p != nil && p.holds.n >= 5 {
		return p.holds.usual()
	}
	if d := w.fronts[front(name)]; d != nil && d.n >= 5 && front(name) != "" { // else names have nothing in common
		return d.usual()
	}
	return 0
}

// History gives the history of a name, and forgets another one if there are too many.
func (w *Monitor) past(name string, now time.Time) *History {
	p := w.pasts[name]
	if p == nil {
		p = &History{Since: w.reach()}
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

// History gives the history of a name to read, and to add to what goes on.
func (w *Monitor) History(name string) *History {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.pasts[name]
	if p == nil {
		return &History{Since: w.reach()}
	}
	c := *p
	c.Notes, c.Lanes = slices.Clone(p.Notes), slices.Clone(p.Lanes)
	return &c
}

// reach is since when the history of a name is complete of which nothing is known.
func (w *Monitor) reach() time.Time {
	if w.forgot.After(w.began) {
		return w.forgot
	}
	return w.began
}

func (w *Monitor) minute(now time.Time) *Minute {
	at := now.Unix() / 60
	m := &w.minutes[at%int64(len(w.minutes))]
	if m.At != at {
		*m = Minute{At: at}
	}
	return m
}

// Note keeps something that happened to a name.
func (w *Monitor) note(p *History, n Note) {
	if last := len(p.Notes) - 1; n.Kind == "released" && last >= 0 && p.Notes[last].Kind == n.Kind {
		l := &p.Notes[last]
		l.At, l.Duration, l.Count = n.At, max(l.Duration, n.Duration), l.Count+1
		return
	}
	n.Count = 1
	if p.Notes = append(p.Notes, n); len(p.Notes) > mostEvents {
		p.Since = p.Notes[0].At
		p.Notes = slices.Delete(p.Notes, 0, 1)
	}
	if n.Kind == "lost" || n.Kind == "freed" {
		w.record(n)
	}
}

// record keeps something for the log.
func (w *Monitor) record(n Note) {
	if w.notes = append(w.notes, n); len(w.notes) > MaxNotes {
		w.notes = slices.Delete(w.notes, 0, 1)
	}
}

// ended notes the end of a hold, once. kind is that of the note; "" makes none.
func (w *Monitor) ended(name, label string, token uint64, from, to time.Time, kind string) {
	p := w.past(name, to)
	known := token != 0 && slices.Contains(p.holds.tokens[:], token)
	lost := func(n Note) bool { return n.Kind == "lost" && n.Token == token }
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
		p.Lane(label, MaxLanes, to).Add(from, to)
		w.minute(to).Changes++
		p.Freed.After++
	}
	switch {
	case token != 0 && token == p.Freed.Token:
		if kind == "lost" && p.Freed.NoticedAt.IsZero() {
			p.Freed.NoticedAt = to
		}
	case kind != "" && !known, kind == "lost" && !slices.ContainsFunc(p.Notes, lost):
		w.note(p, Note{At: to, Since: from, Kind: kind, Name: name, Who: label, Token: token, Duration: to.Sub(from)})
	}
}

// Lane gives the track of a label, or if there are most already, the one for all others, without a label.
func (p *History) Lane(label string, most int, now time.Time) *Track {
	label, _ = SplitLabel(label)
	p.Lanes = slices.DeleteFunc(p.Lanes, func(t Track) bool { return t.last <= now.UnixNano()/int64(Slot)-Slots })
	i := slices.IndexFunc(p.Lanes, func(t Track) bool { return t.Label == label })
	if i < 0 && len(p.Lanes) >= most {
		label = ""
		i = slices.IndexFunc(p.Lanes, func(t Track) bool { return t.Label == "" })
	}
	if i < 0 {
		i = len(p.Lanes)
		p.Lanes = append(p.Lanes, Track{Label: label})
	}
	return &p.Lanes[i]
}

// compare notes what happened to a lock between two looks.
func (w *Monitor) compare(old, now *Lock) {
	same := len(old.Holders) > 0
	for i := range old.Holders {
		h := &old.Holders[i]
		if h.in(now.Holders) != nil {
			continue
		}
		same = false
		end, kind, alone := old.Seen.Add(now.Seen.Sub(old.Seen)/2), "released", h.Limit == 0 || h.Limit == 1
		if p := w.pasts[old.Name]; alone && p != nil && h.Token < slices.Min(p.holds.tokens[:]) {
			continue // an event told of it, and of many more since
		}
		if len(now.Holders) > 0 && alone {
			if next := now.Holders[0].Since; next.After(h.Since) && next.Before(end) {
				end = next
			}
		}
		if h.Failing(old.Seen) && h.Expiry.Before(now.Seen.Add(time.Second)) {
			end, kind = h.Expiry, "lost"
		}
		w.ended(old.Name, h.Label, h.Token, h.Since, end, kind)
	}
	for i := range old.Waiters {
		q := &old.Waiters[i]
		if q.in(now.Waiters) != nil {
			continue
		}
		p, waited := w.past(old.Name, now.Seen), now.Seen.Sub(q.Since)
		p.Waited.Add(q.Since, now.Seen)
		if same && waited > 5*time.Second && q.in(now.Holders) == nil {
			w.note(p, Note{At: now.Seen, Kind: "gave up", Name: old.Name, Who: q.Label, Duration: waited})
		}
	}
}

// event takes over what this server has seen itself, which also happens between two looks. Some may be missed.
func (w *Monitor) event(e *service.Event, missed uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.minute(e.Time).Changes += int(min(missed, math.MaxInt32) / 2)
	if (e.Type == holdfast.EventReleased || e.Type == holdfast.EventLost) && e.Token != 0 {
		w.ended(e.Name, e.Label, e.Token, e.Time.Add(-e.Duration), e.Time, string(e.Type))
	}
}

// Freed notes that who freed a lock of an owner.
func (w *Monitor) RecordBreak(r *service.AuditRecord) {
	name, owner := r.Name, r.Owner
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	n := Note{At: now, Kind: "freed", Name: name, Who: r.Caller, Reason: r.Reason}
	l, p := w.locks[name], w.past(name, now)
	if l != nil {
		if h := (&Contender{Owner: owner}).in(l.Holders); h != nil {
			n.From = h.Label
			n.Token = h.Token
			w.ended(name, h.Label, h.Token, h.Since, now, "")
			p.Freed = freed{Note: n, Expiry: h.Expiry, TTL: h.TTL}
			left := *l
			left.Holders = slices.DeleteFunc(slices.Clone(l.Holders), func(q Contender) bool { return q.Owner == owner })
			w.locks[name] = &left
		}
	}
	w.note(p, n)
}

func (w *Monitor) RecordSignIn(who *auth.Caller, from string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.record(Note{At: time.Now(), Kind: "signed in", Who: who.Name, From: from})
}

// At gives the share of a slot, and the longest hold that ended in it.
func (t *Track) At(s int64) (float32, time.Duration) {
	if s > t.last || s <= t.last-Slots {
		return 0, 0
	}
	return t.share[s%Slots], t.longest[s%Slots]
}

// Total is how long it was held in the hour before last.
func (t *Track) Total(last int64) (sum time.Duration) {
	for s := last - Slots + 1; s <= last; s++ {
		share, _ := t.At(s)
		sum += time.Duration(share * float32(Slot))
	}
	return sum
}
