package monitor

import (
	"strings"
	"time"
)

const (
	maxHistories     = 2000
	evictionSamples  = 16
	maxLosses        = 1000
	minAbandonedWait = 5 * time.Second // shorter waits end without an event
)

// A recorder builds histories and statistics from observations. It is guarded by Monitor.mu.
type recorder struct {
	histories       map[string]*lockHistory
	prefixHoldTimes map[string]*holdTimes // by namePrefix
	losses          []Event
	breaks          map[breakKey]bool // the audit records already applied
	stats           Stats

	// historyStart is the time from which a lock without a history is assumed idle: monitor startup or the last
	// activity of any evicted lock, whichever is later.
	historyStart time.Time
}

func newRecorder(now time.Time) *recorder {
	return &recorder{
		histories: map[string]*lockHistory{}, prefixHoldTimes: map[string]*holdTimes{}, breaks: map[breakKey]bool{},
		historyStart: now,
	}
}

// history returns the named lock's history for updating, creating it if necessary.
func (r *recorder) history(name string) *lockHistory {
	h := r.histories[name]
	if h == nil {
		h = &lockHistory{History: History{Since: r.historyStart}}
		if len(r.histories) == maxHistories {
			r.evict()
		}
		r.histories[name] = h
	}
	h.updatedAt = time.Now()
	return h
}

// evict drops the least recently updated of a few random histories.
func (r *recorder) evict() {
	oldest, sampled := "", 0
	for name, h := range r.histories {
		if sampled == 0 || h.updatedAt.Before(r.histories[oldest].updatedAt) {
			oldest = name
		}
		if sampled++; sampled == evictionSamples {
			break
		}
	}
	r.historyStart = later(r.historyStart, r.histories[oldest].updatedAt)
	delete(r.histories, oldest)
}

// lastEnd returns when the named lock's latest completed hold ended, or the zero time.
func (r *recorder) lastEnd(name string) time.Time {
	if h := r.histories[name]; h != nil {
		return h.lastEnd
	}
	return time.Time{}
}

// namePrefix returns name up to and including its last slash.
func namePrefix(name string) string { return name[:strings.LastIndexByte(name, '/')+1] }

// medianHold returns the median hold time of the named lock or, failing that, of all locks with the same prefix. It
// returns 0 if both are unknown.
func (r *recorder) medianHold(name string) time.Duration {
	if h := r.histories[name]; h != nil && h.holdTimes.median() > 0 {
		return h.holdTimes.median()
	}
	if times := r.prefixHoldTimes[namePrefix(name)]; times != nil {
		return times.median()
	}
	return 0
}

func (r *recorder) addHoldTime(name string, d time.Duration) {
	r.history(name).holdTimes.add(d)
	prefix := namePrefix(name)
	if prefix == "" {
		return
	}
	if r.prefixHoldTimes[prefix] == nil {
		if len(r.prefixHoldTimes) == maxHistories {
			clear(r.prefixHoldTimes)
		}
		r.prefixHoldTimes[prefix] = &holdTimes{}
	}
	r.prefixHoldTimes[prefix].add(d)
}

func (r *recorder) addEvent(e *Event) {
	r.history(e.Name).addEvent(e)
	if e.Kind == EventLost || e.Kind == EventBroken {
		r.losses = appendBounded(r.losses, *e, maxLosses)
	}
}

// endOf returns an event for the end of a listed hold.
func endOf(name string, holder *Contender, kind EventKind, at time.Time) *Event {
	e := &Event{Kind: kind, At: at, Name: name, Label: holder.Label, Token: holder.Token, Since: holder.ObservedSince()}
	if !holder.MayIncludeWait() {
		e.Duration = max(at.Sub(holder.Since), 0)
	}
	return e
}

// countHold adds the hold that e ends to the timeline and statistics, unless it has been counted before.
func (r *recorder) countHold(e *Event) (ended *endedHold, isNew bool) {
	h := r.history(e.Name)
	if known := h.findEnd(e.Token); known != nil {
		return known, false
	}
	if e.Since.Before(e.At) {
		h.Lane(e.Label, MaxLanes, e.At).Add(e.Since, e.At)
	}
	if e.Kind == EventCompleted {
		h.lastEnd = later(h.lastEnd, e.At)
		if e.Duration > 0 {
			r.addHoldTime(e.Name, e.Duration)
		}
	}
	r.stats.minute(e.At).Completed++
	h.recentEnds = appendBounded(h.recentEnds, endedHold{token: e.Token}, maxRecentEnds)
	return &h.recentEnds[len(h.recentEnds)-1], true
}

// recordEnd records that a hold was completed or lost. If the end is not explained, a later report may reveal a loss.
func (r *recorder) recordEnd(e *Event, explained bool) {
	ended, isNew := r.countHold(e)
	if isNew || e.Kind == EventLost && !ended.explained {
		e.Count = 1
		r.addEvent(e)
	}
	ended.explained = ended.explained || explained
}

// recordChanges records the holds and waits that ended between two snapshots of a lock.
func (r *recorder) recordChanges(before, after *Lock) {
	holders := newIndex(after.Holders)
	waiters := newIndex(after.Waiters)
	sameHolders := len(before.Holders) > 0
	for i := range before.Holders {
		holder := &before.Holders[i]
		current := holders.find(holder)
		sameHolders = sameHolders && current != nil
		if !holder.Released() && (current == nil || current.Released()) {
			r.recordDeparture(holder, current != nil, before, after)
		}
	}
	// After a long gap between polls, count only the part of a wait that was observed.
	end := after.SeenAt
	if end.Sub(before.SeenAt) > maxUncertainty {
		end = before.SeenAt
	}
	for i := range before.Waiters {
		waiter := &before.Waiters[i]
		if waiters.find(waiter) != nil {
			continue
		}
		r.history(before.Name).Waits.Add(waiter.Since, end)
		waited := end.Sub(waiter.Since)
		if sameHolders && waited > minAbandonedWait && holders.find(waiter) == nil {
			r.addEvent(&Event{Kind: EventAbandoned, At: end, Name: before.Name, Label: waiter.Label, Duration: waited})
		}
	}
}

// recordDeparture estimates when and why a hold ended between two snapshots.
func (r *recorder) recordDeparture(holder *Contender, released bool, before, after *Lock) {
	// Stores do not report expiry. Infer it only if the polls were frequent enough to have seen a renewal.
	gap := after.SeenAt.Sub(before.SeenAt)
	pastExpiry := holder.Expiry.Before(after.SeenAt.Add(time.Second))
	if !released && pastExpiry && holder.RenewalOverdue(before.SeenAt) && gap <= holder.TTL/3 {
		r.recordEnd(endOf(before.Name, holder, EventLost, holder.Expiry), true)
		return
	}
	if holder.exclusive() && r.history(before.Name).isEvicted(holder.Token) {
		return // already reported by an event that has since dropped out of recentEnds
	}
	end := before.SeenAt.Add(min(gap, maxUncertainty) / 2)
	if holder.exclusive() && len(after.Holders) > 0 {
		if next := after.Holders[0].Since; next.After(holder.Since) && next.Before(end) {
			end = next
		}
	}
	e := endOf(before.Name, holder, EventCompleted, end)
	if gap > maxUncertainty && gap > e.Duration {
		e.Duration = 0 // the error could exceed the estimate
	}
	r.recordEnd(e, released)
}
