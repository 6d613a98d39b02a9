package sqldialect

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// The causes of a pause, as recorded in the column holdfast_epoch.cause.
const (
	Promoted  = "promoted"
	Restarted = "restarted"
)

// Paused returns the error for an acquire during a pause with the given cause.
func Paused(cause string, remaining time.Duration) error {
	return &driver.PausedError{
		Reason:    fmt.Sprintf("the database server was %s, and locks granted before may still be in use", cause),
		Remaining: remaining,
	}
}

// GraceOffWarning is the warning of a client for which [Grace.Disabled] is true.
const GraceOffWarning = "With grace=0, a restart or failover that loses locks allows two holders: remove the " +
	"parameter, or set it to your longest TTL."

// NoEpochWarning returns the warning of a client that may not use the epoch record. The argument is the statements
// that would allow it.
func NoEpochWarning(statements string) string {
	return "This user cannot detect a restart or failover, so one that loses locks allows two holders. " +
		"Ask an administrator to run: " + statements
}

// Grace combines a client's grace parameter with the period that is recorded in the database. The zero value is a
// client without the parameter. Its methods are safe for concurrent use.
type Grace struct {
	Period time.Duration // the client's own period; 0 if it has none
	Off    bool          // the client has grace=0

	recorded atomic.Int64
}

// Set interprets the argument of a constructor's option, in which 0 turns pauses off. It returns an error matching
// [driver.ErrInvalid] if period is out of range.
func (g *Grace) Set(period time.Duration) error {
	if period != 0 && (period < time.Second || period > driver.MaxTTL) {
		return fmt.Errorf("%w grace period %v: must be 0, or between 1s and %v", driver.ErrInvalid, period, driver.MaxTTL)
	}
	g.Period = period
	g.Off = period == 0
	return nil
}

// Learn notes the period that the database has on record, or 0 if it has none.
func (g *Grace) Learn(recorded time.Duration) { g.recorded.Store(int64(recorded)) }

// Cap returns the value for [driver.Info.Grace]: the client's own period, or else the recorded one.
func (g *Grace) Cap() time.Duration { return cmp.Or(g.Period, time.Duration(g.recorded.Load())) }

// Disabled reports whether the client ignores pauses, which it may only while no period is recorded.
func (g *Grace) Disabled() bool { return g.Off && g.recorded.Load() == 0 }
