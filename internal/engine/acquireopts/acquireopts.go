// Package acquireopts holds what a holdfast.AcquireOption sets. It is separate from package holdfast so that once, jobs
// and the CLI can read the options that they pass on, and add their own.
package acquireopts

import (
	"time"

	"github.com/holdfast-go/holdfast/internal/engine/deadlock"
)

// Options are the settings of one acquire. The options in package holdfast describe them.
type Options struct {
	TTL    time.Duration
	HasTTL bool

	Wait    time.Duration
	HasWait bool // without it, the wait has no limit

	HoldAtLeast, HoldAtMost time.Duration

	Label     string
	Limit     int
	Shared    bool
	Reentrant bool
	Retries   Retries

	// Claimed lists locks that another process keeps until this one exits, as an enclosing "holdfast run" does. Deadlock
	// detection counts them as the caller's; see [deadlock.Wait].
	Claimed []deadlock.Lease
}

// Retries says how long an acquire with a short wait keeps trying while the store is unavailable.
type Retries int

const (
	// DefaultRetries go on for 3 seconds. Once an outage has lasted that long, they end with the wait instead, so that
	// web requests fail quickly and do not pile up.
	DefaultRetries Retries = iota

	// FullRetries go on for 3 seconds, however old the outage is. That suits a job, whose next start may be far off.
	FullRetries

	// ScheduledRetries also go on for half of the minimum hold time, and through a pause; see holdfast.Scheduled.
	ScheduledRetries
)
