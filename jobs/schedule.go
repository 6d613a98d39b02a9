package jobs

import (
	"cmp"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/format/validate"
)

// Unit is the calendar unit of a [Period].
type Unit string

// The units. A week begins on Monday.
const (
	Minute Unit = "minute"
	Hour   Unit = "hour"
	Day    Unit = "day"
	Week   Unit = "week"
	Month  Unit = "month"
)

// unitLengths ignores daylight saving time, which both the retention and the overdue check allow for.
var unitLengths = map[Unit]time.Duration{
	Minute: time.Minute,
	Hour:   time.Hour,
	Day:    24 * time.Hour,
	Week:   7 * 24 * time.Hour,
	Month:  31 * 24 * time.Hour,
}

// Period is the calendar minute, hour, day, week or month in which a job should succeed once. See [Registry.DoOnce].
type Period struct {
	// Unit is required.
	Unit Unit

	// Zone is the time zone of the job's schedule, and must be the same on every host. The default is [time.Local].
	Zone *time.Location

	// At is any time within the period. The default is now. It is rounded to the nearest second, because a timer for
	// midnight can fire a few milliseconds early.
	At time.Time

	// Expect is the job's expectation; see [Registry.Start]. The default is one Unit, so a schedule that leaves out
	// some periods, such as weekends, needs a longer one.
	Expect time.Duration
}

// Key returns the idempotency key that records the named job's success in p, such as "jobs/report/2027-03-28", or
// "jobs/report/week-2027-03-22" for the week that begins on that Monday. The CLI and all client libraries derive the
// same key. The error matches [holdfast.ErrInvalid] if a field of p is invalid.
func (p Period) Key(name string) (string, error) {
	if err := validate.Expect(p.Expect, 0); err != nil {
		return "", err
	}
	if p.At.IsZero() {
		p.At = time.Now()
	}
	local := p.At.Round(time.Second).In(cmp.Or(p.Zone, time.Local))

	// Minutes and hours are named in UTC, because a local time occurs twice when daylight saving time ends.
	const utcLayout = "2006-01-02T15:04Z"
	var period string
	switch p.Unit {
	case Minute:
		period = local.UTC().Format(utcLayout)
	case Hour:
		start := local.Add(-time.Duration(local.Minute()) * time.Minute) // a zone's offset need not be in whole hours
		period = start.UTC().Format(utcLayout)
	case Day:
		period = local.Format(time.DateOnly)
	case Week:
		daysSinceMonday := (int(local.Weekday()) + 6) % 7
		monday := time.Date(local.Year(), local.Month(), local.Day()-daysSinceMonday, 0, 0, 0, 0, time.UTC)
		period = "week-" + monday.Format(time.DateOnly) // a daily job of the same name has the Monday's key
	case Month:
		period = local.Format("2006-01")
	default:
		return "", fmt.Errorf("%w period %q: must be minute, hour, day, week or month", holdfast.ErrInvalid, p.Unit)
	}
	return "jobs/" + name + "/" + period, nil
}

// retention returns how long a success is remembered. That covers the rest of its period, and hosts that are late.
func (p Period) retention() time.Duration { return 2*unitLengths[p.Unit] + time.Hour }

// expectation returns Expect or its default.
func (p Period) expectation() time.Duration { return cmp.Or(p.Expect, unitLengths[p.Unit]) }
