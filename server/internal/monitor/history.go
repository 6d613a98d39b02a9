package monitor

import (
	"slices"
	"time"
)

// MaxLanes is how many programs get their own track in a lock's history. Any others share one.
const MaxLanes = 6

const (
	maxEvents     = 50 // per lock
	maxRecentEnds = 32 // per lock
)

// EventKind identifies the kind of an [Event].
type EventKind int

// The event kinds.
const (
	EventAcquired  EventKind = iota // a current holder obtained the lock
	EventCompleted                  // one or more consecutive holds ended with no sign of a problem
	EventLost                       // a lease expired, or its renewal was rejected
	EventAbandoned                  // a waiter left the queue without the lock
	EventBroken                     // an administrator forced a release
)

// Event is an entry in a lock's history.
type Event struct {
	Kind        EventKind
	At          time.Time
	Name, Label string // the lock, and its holder or waiter
	Token       uint64
	Duration    time.Duration // of the hold or wait, or the longest of several; 0 if unknown

	Count int       // for EventCompleted, the number of holds
	Since time.Time // for EventCompleted, when the first one began

	Caller, Reason string // for EventBroken
}

// NewestFirst is a comparison function that orders events by descending time.
func NewestFirst(a, b Event) int { return b.At.Compare(a.At) }

// Break describes a forced release and its effect on the removed holder.
type Break struct {
	Event
	Finished  bool      // the holder had already released the lock with a delay
	Deadline  time.Time // when the holder stops trusting its lease at the latest; zero if unknown
	NoticedAt time.Time // when this daemon told the holder of the loss; zero if it has not
}

// History is the recent activity of one lock. It excludes holds and waits in progress.
type History struct {
	Since     time.Time // earlier events are unknown
	Events    []Event
	Lanes     []Track // holds, by program
	Waits     Track
	LastBreak Break // zero if there was none
}

// Lane returns the track for a label's program, adding one if necessary. Once there are limit tracks, new programs
// share a track with an empty label.
func (h *History) Lane(label string, limit int, now time.Time) *Track {
	h.Lanes = slices.DeleteFunc(h.Lanes, func(t Track) bool { return t.latest < firstSlot(now) })
	program := ParseLabel(label).Text
	matches := func(t Track) bool { return t.Label == program }
	if len(h.Lanes) >= limit && !slices.ContainsFunc(h.Lanes, matches) {
		program = ""
	}
	i := slices.IndexFunc(h.Lanes, matches)
	if i < 0 {
		i, h.Lanes = len(h.Lanes), append(h.Lanes, Track{Label: program})
	}
	return &h.Lanes[i]
}

func (h *History) clone() *History {
	c := *h
	c.Events, c.Lanes = slices.Clone(h.Events), slices.Clone(h.Lanes)
	return &c
}

// addEvent appends e, merging consecutive completed holds into one event.
func (h *History) addEvent(e *Event) {
	if n := len(h.Events); n > 0 && e.Kind == EventCompleted && h.Events[n-1].Kind == EventCompleted {
		last := &h.Events[n-1]
		last.At, last.Duration, last.Count = later(last.At, e.At), max(last.Duration, e.Duration), last.Count+1
		return
	}
	if len(h.Events) == maxEvents {
		h.Since = h.Events[0].At
	}
	h.Events = appendBounded(h.Events, *e, maxEvents)
}

// lockHistory is a History together with the state needed to extend it.
type lockHistory struct {
	History
	updatedAt  time.Time
	lastEnd    time.Time // of the latest hold
	holdTimes  holdTimes
	recentEnds []endedHold // prevents counting a hold once per source
}

type endedHold struct {
	token     uint64
	explained bool // the hold is known to have been released, lost or broken; otherwise it merely disappeared
}

// findEnd returns the entry of recentEnds for a fencing token, or nil.
func (h *lockHistory) findEnd(token uint64) *endedHold {
	for i := range h.recentEnds {
		if token != 0 && h.recentEnds[i].token == token {
			return &h.recentEnds[i]
		}
	}
	return nil
}

// isEvicted reports whether a fencing token is so old that its hold may have been dropped from recentEnds.
func (h *lockHistory) isEvicted(token uint64) bool {
	return len(h.recentEnds) == maxRecentEnds &&
		!slices.ContainsFunc(h.recentEnds, func(e endedHold) bool { return e.token <= token })
}
