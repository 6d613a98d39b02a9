package quota

import (
	"cmp"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// The reasons for a [Rejection] other than a resource.
const (
	unauthenticated = "unauthenticated"
	forbidden       = "forbidden"
	evicted         = "evicted"
)

// Each caller and reason gets this many lines in the log per interval.
const (
	linesPerInterval = 5
	logInterval      = time.Minute
)

// Rejection counts the requests or connections of one caller that were turned away for one reason.
type Rejection struct {
	Caller string // empty for anonymous peers
	Reason string
	Count  uint64
}

// Reject counts a request that failed authentication or authorization, and may log it with the given attributes. The
// caller is nil if it is unknown.
func (m *Meter) Reject(caller *auth.Caller, err error, attrs ...any) {
	name := ""
	if caller != nil {
		name = caller.Name
	}
	reason := forbidden
	if errors.Is(err, wire.ErrUnauthenticated) {
		reason = unauthenticated
	}
	m.rejections.add(name, reason, err, attrs...)
}

// Rejections returns the totals since the meter was created, sorted by caller and reason.
func (m *Meter) Rejections() []Rejection {
	r := &m.rejections
	r.mu.Lock()
	defer r.mu.Unlock()
	var totals []Rejection
	for key, t := range r.tallies {
		totals = append(totals, Rejection{Caller: key.caller, Reason: key.reason, Count: t.total})
	}
	slices.SortFunc(totals, func(a, b Rejection) int {
		return cmp.Or(cmp.Compare(a.Caller, b.Caller), cmp.Compare(a.Reason, b.Reason))
	})
	return totals
}

// A rejectionLog counts every rejection and logs a few. One caller's flood does not hide another's first rejection.
type rejectionLog struct {
	log *slog.Logger

	mu      sync.Mutex
	tallies map[tallyKey]*tally
}

type tallyKey struct{ caller, reason string }

type tally struct {
	total       uint64
	suppressed  uint64 // since the latest line
	lines       int    // in the current interval
	intervalEnd driver.Instant
}

func (r *rejectionLog) add(caller, reason string, err error, attrs ...any) {
	suppressed, shouldLog := r.count(tallyKey{caller, reason})
	if shouldLog {
		attrs = append(attrs, "caller", caller, "reason", reason, "suppressed", suppressed, "error", err)
		r.log.Warn("request rejected", attrs...)
	}
}

func (r *rejectionLog) count(key tallyKey) (suppressed uint64, shouldLog bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.tallies == nil {
		r.tallies = map[tallyKey]*tally{}
	}
	t := r.tallies[key]
	if t == nil {
		t = &tally{}
		r.tallies[key] = t
	}
	t.total++
	if now := driver.Now(); now >= t.intervalEnd {
		t.intervalEnd = now.Add(logInterval)
		t.lines = 0
	}
	if t.lines == linesPerInterval {
		t.suppressed++
		return 0, false
	}
	t.lines++
	suppressed = t.suppressed
	t.suppressed = 0
	return suppressed, true
}
