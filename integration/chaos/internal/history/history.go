//go:build linux

package history

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Fault describes an injected fault and what clients may expect during it.
type Fault struct {
	Name   string
	Target string // the affected hosts, for messages

	Workers []string // the workers that were killed, paused or partitioned; they need not make progress

	Start    Time
	Promoted Time // when a replica became the primary, or zero
	Healed   Time // when all servers were healthy again
	End      Time // when all workloads had made progress again, or the harness stopped waiting

	MaxOutage time.Duration // the target for the time from Promoted to the next grant

	Minority    bool   // a majority of the servers stayed healthy, or only a replica failed
	KeepsLocks  bool   // the other workers should keep their locks; after a promotion, the replicated ones
	LoadOnly    bool   // nothing failed; the store was only slow, distant or busy
	Unavoidable []Kind // the violations that this store cannot prevent under this fault
}

// String describes the fault and its timing.
func (f *Fault) String() string {
	s := fmt.Sprintf("%s (%s) at %v", f.Name, f.Target, f.Start)
	if f.Promoted != 0 {
		s += fmt.Sprint(", promoted ", f.Promoted)
	}
	return fmt.Sprintf("%s, healed %v", s, f.Healed)
}

// A hold is the interval [At, end) during which a worker was entitled to rely on a lease.
type hold struct {
	Event // the grant, with the latest Deadline

	ended Time // zero while the worker is using the lease
}

func (h *hold) end() Time {
	if h.ended == 0 {
		return h.Deadline
	}
	return min(h.ended, h.Deadline)
}

func (h *hold) String() string {
	return fmt.Sprintf("%s [%v, %v) limit %d token %d", h.Worker, h.At, h.end(), h.Limit, h.Token)
}

type workload struct{ worker, name string }

// History accumulates the events and faults of one run.
type History struct {
	Faults []*Fault // in order and not overlapping

	holds    map[uint64]*hold
	problems []Event           // Lost, Conflicted and Failed events
	progress map[workload]Time // the latest grant or renewal
}

// New returns an empty history.
func New() *History {
	return &History{holds: map[uint64]*hold{}, progress: map[workload]Time{}}
}

// Add records an event. The events of one lease must be added in order, and Killed after all events of that process.
func (h *History) Add(e Event) {
	switch e.Type {
	case Joined:
		h.progress[workload{e.Worker, e.Name}] = 0
	case Granted:
		h.holds[e.Hold] = &hold{Event: e}
		h.recordProgress(e)
	case Renewed:
		h.holds[e.Hold].Deadline = e.Deadline
		h.recordProgress(e)
	case Ended:
		held := h.holds[e.Hold]
		held.ended, held.Deadline = e.At, max(held.Deadline, e.Deadline)
	case Killed:
		for _, held := range h.holds {
			if held.Worker == e.Worker && held.ended == 0 {
				held.ended = e.At
			}
		}
	case Lost, Conflicted, Failed:
		h.problems = append(h.problems, e)
	}
}

func (h *History) recordProgress(e Event) {
	w := workload{e.Worker, e.Name}
	if strings.HasPrefix(e.Name, ProbePrefix) {
		w.name = ProbePrefix
	}
	if latest, joined := h.progress[w]; joined {
		h.progress[w] = max(latest, e.At)
	}
}

// Holds returns the number of leases recorded so far.
func (h *History) Holds() int { return len(h.holds) }

// Stalled returns the workloads that have had no grant or renewal since the given time, as "NAME on WORKER".
func (h *History) Stalled(since Time) []string {
	var stalled []string
	for w, latest := range h.progress {
		if latest < since {
			stalled = append(stalled, w.name+" on "+w.worker)
		}
	}
	slices.Sort(stalled)
	return stalled
}

// Probed reports whether a worker has acquired a free lock since the given time.
func (h *History) Probed(worker string, since Time) bool {
	return h.progress[workload{worker, ProbePrefix}] >= since
}

// faultAt returns the fault that was in effect at t, or nil.
func (h *History) faultAt(t Time) *Fault {
	for _, f := range h.Faults {
		if f.Start <= t && t <= f.End {
			return f
		}
	}
	return nil
}
