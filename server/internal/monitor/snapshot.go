package monitor

import (
	"slices"
	"strings"
	"time"
)

// Status is the outcome of the latest poll.
type Status struct {
	StartedAt   time.Time     // when the monitor was created
	ListedAt    time.Time     // when all locks were last listed
	RespondedAt time.Time     // when the store last responded
	Latency     time.Duration // of a request for one lock
	Err         error
}

// Status returns the outcome of the latest poll.
func (w *Monitor) Status() Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	return Status{StartedAt: w.began, ListedAt: w.looked, RespondedAt: w.answered, Latency: w.took, Err: w.err}
}

// Locks returns the latest listing, ordered by longest wait and then by longest hold. The caller must not modify it.
func (w *Monitor) Locks() []*Lock {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.sorted
}

// Stats returns the statistics of the last 24 hours, indexed by Unix minute modulo the array's length.
func (w *Monitor) Stats() [24 * 60]Minute {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.minutes
}

// Notes returns the recent losses, forced releases and sign-ins seen by this daemon, oldest first.
func (w *Monitor) Notes() []Note {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.notes)
}

// WaitTimes returns the total duration of each lock's completed waits in the hour before now. It omits totals below
// 100 ms.
func (w *Monitor) WaitTimes(now time.Time) map[string]time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	totals := map[string]time.Duration{}
	for name, history := range w.pasts {
		if total := history.Waited.Total(now.UnixNano() / int64(Slot)); total >= 100*time.Millisecond {
			totals[name] = total
		}
	}
	return totals
}

// SplitLabel splits a label of the form host/program[pid]. Any other label is returned whole, with an empty pid.
func SplitLabel(label string) (program, pid string) {
	if i := strings.LastIndexByte(label, '['); i > 0 && strings.HasSuffix(label, "]") {
		return label[:i], label[i+1 : len(label)-1]
	}
	return label, ""
}
