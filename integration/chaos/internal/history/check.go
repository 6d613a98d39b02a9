//go:build linux

package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Kind classifies a [Violation].
type Kind string

// Violations of safety and eventual progress. They do not depend on the TTL or the machine's load.
const (
	Overlap         Kind = "overlap"          // conflicting leases were valid at the same time
	TokenRegression Kind = "token regression" // a token did not exceed an earlier one
	LostUpdate      Kind = "lost update"      // a read-modify-write cycle under an exclusive lock was not atomic
	Stuck           Kind = "stuck"            // a workload did not resume after the last fault
	UnexpectedError Kind = "unexpected error" // a fault was reported as something other than held, lost or unavailable
)

// Violations of the availability targets, which apply only to a TTL of at least [DefaultTTL]. During a
// [Fault.LoadOnly], a lost lock is a violation from [MinLoadTTL] on.
const (
	LostLock   Kind = "lost lock"   // a lock was lost although both its holder and the store could have kept it
	SlowResume Kind = "slow resume" // an outage exceeded MaxMinorityOutage or Fault.MaxOutage
)

// The availability targets.
const (
	DefaultTTL        = 30 * time.Second
	MinLoadTTL        = 10 * time.Second
	MaxMinorityOutage = 10 * time.Second

	// MaxOutageAfterGrace is the time allowed beyond the grace period for grants to resume after a promotion.
	MaxOutageAfterGrace = 10 * time.Second
)

// Violation is one breach of a guarantee or target.
type Violation struct {
	Kind   Kind
	At     Time
	Detail string // the lock name and the offending intervals
	Fault  *Fault // the fault in effect, if any
}

// String describes the violation on several lines.
func (v Violation) String() string {
	during := "no fault in effect"
	if v.Fault != nil {
		during = fmt.Sprint("during ", v.Fault)
	}
	return fmt.Sprintf("%s at %v: %s\n\t%s", v.Kind, v.At, v.Detail, during)
}

// Report is the result of [History.Check].
type Report struct {
	Holds  int
	Faults int

	Violations  []Violation // in order of time; a run passes if there are none
	Unavoidable []Violation // violations listed in [Fault.Unavoidable]

	// LostLocks counts the losses described by [LostLock], even if the TTL is too short for them to be violations.
	LostLocks int

	// An outage is an interval in which an unaffected worker could not acquire a free lock. During a minority fault,
	// an interval without any grant of the contended lock also counts.
	LongestOutage   time.Duration // during any fault
	MinorityOutage  time.Duration // during a minority fault
	PromotionOutage time.Duration // after a promotion

	Outages []Outage // one for each fault, in order
}

// Outage is the longest time during one fault in which an unaffected worker could not acquire a free lock.
type Outage struct {
	Longest        time.Duration
	AfterPromotion time.Duration // zero if no replica was promoted
}

// Count returns the number of violations of the given kind.
func Count(violations []Violation, kind Kind) int {
	n := 0
	for _, v := range violations {
		if v.Kind == kind {
			n++
		}
	}
	return n
}

type checker struct {
	history *History
	ttl     time.Duration
	report  Report
}

// Check analyzes a finished run whose clients used the given TTL.
func (h *History) Check(ttl time.Duration) Report {
	var holds []*hold
	for _, held := range h.holds {
		if held.At < held.end() { // otherwise the lease expired before the worker could use it
			holds = append(holds, held)
		}
	}
	slices.SortFunc(holds, func(a, b *hold) int { return cmp.Compare(a.At, b.At) })
	byName := map[string][]*hold{}
	probesByWorker := map[string][]*hold{}
	for _, held := range holds {
		byName[held.Name] = append(byName[held.Name], held)
		if strings.HasPrefix(held.Name, ProbePrefix) {
			probesByWorker[held.Worker] = append(probesByWorker[held.Worker], held)
		}
	}

	c := &checker{history: h, ttl: ttl, report: Report{Holds: len(holds), Faults: len(h.Faults)}}
	for _, holds := range byName {
		c.checkExclusion(holds)
		c.checkTokens(holds)
	}
	for _, f := range h.Faults {
		c.checkOutages(f, probesByWorker, byName[ContendedName])
	}
	c.checkProblems()
	c.checkProgress()
	slices.SortStableFunc(c.report.Violations, func(a, b Violation) int { return cmp.Compare(a.At, b.At) })
	return c.report
}

func (c *checker) violation(kind Kind, at Time, format string, args ...any) {
	v := Violation{Kind: kind, At: at, Detail: fmt.Sprintf(format, args...), Fault: c.history.faultAt(at)}
	if c.ttl < minTTL(v) {
		return
	}
	if v.Fault != nil && slices.Contains(v.Fault.Unavoidable, kind) {
		c.report.Unavoidable = append(c.report.Unavoidable, v)
	} else {
		c.report.Violations = append(c.report.Violations, v)
	}
}

// minTTL returns the shortest TTL at which v counts.
func minTTL(v Violation) time.Duration {
	switch {
	case v.Kind != LostLock && v.Kind != SlowResume:
		return 0
	case v.Fault != nil && v.Fault.LoadOnly:
		return MinLoadTTL
	}
	return DefaultTTL
}

// checkProblems classifies the problems that workers reported themselves.
func (c *checker) checkProblems() {
	for _, e := range c.history.problems {
		held := c.history.holds[e.Hold]
		switch {
		case e.Type == Failed:
			c.violation(UnexpectedError, e.At, "%q on %s: %s", e.Name, e.Worker, e.Err)
		case e.Type == Conflicted:
			c.violation(LostUpdate, e.At, "%q\n\t%v", e.Name, held)
		case shouldSurvive(held, c.history.faultAt(e.At)):
			c.report.LostLocks++
			c.violation(LostLock, e.At, "%q: %s\n\t%v", e.Name, e.Err, held)
		}
	}
}
