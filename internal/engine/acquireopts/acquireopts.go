// Package acquireopts holds what a holdfast.AcquireOption sets. It is separate from package holdfast so that package
// once can read the limit on a wait, which also applies to the queue for its result store.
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
	Scheduled bool

	// Job keeps a long outage from shortening the retries, because nobody repeats a run that was skipped. Only package
	// jobs sets it.
	Job bool

	Claimed []deadlock.Lease // see [deadlock.Wait]; only the CLI sets it, for the locks of enclosing runs
}
