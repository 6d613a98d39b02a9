package runrecord

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// ErrFull means that a store has no room for a record, and did not write it. Package once exports and documents it.
var ErrFull error = fullError{}

type fullError struct{}

func (fullError) Error() string { return "no room for idempotency results" }

func (fullError) Unwrap() error { return driver.ErrRefused }

// Results share a store's capacity with locks, which have priority. These are the percentages of the capacity that may
// be in use after a write. The gap lets the runs that are under way store their results once new runs are refused.
const (
	newKeyPercent = 70
	growthPercent = 80
)

// Shrinks reports whether replacing old with value takes neither more space nor a large write. Such a write is how a
// run records its end when there is no room for its result, so no limit on results may refuse it.
//
// The size of the write matters because some stores keep the old value for a while.
func Shrinks(old, value string) bool { return len(value) <= min(len(old), MaxHeaderSize) }

// FillLimit returns the percentage of a store's capacity that may be in use once old has been replaced. It does not
// apply to a write that [Shrinks].
func FillLimit(old string) int64 {
	// A tombstone is no run, so a write that replaces one starts a new key.
	if !IsRun(old) {
		return newKeyPercent
	}
	return growthPercent
}

// Room returns how many bytes a write that replaces old may add to a store whose capacity is known. It is negative if
// the reserve for locks has already been touched.
func Room(space driver.Space, old string) int64 {
	base := ReserveBase(space)
	reserve := base - base/100*FillLimit(old)
	return space.Capacity - space.Used - reserve
}

// ReserveBase returns the number of bytes, at the end of the capacity, to which [FillLimit] applies.
func ReserveBase(space driver.Space) int64 {
	return min(space.Capacity, cmp.Or(space.ReserveBase, space.Capacity))
}

// FullError returns the [ErrFull] for a write that would take the named resource, such as "etcd's quota", beyond limit
// percent of its capacity in bytes.
func FullError(resource string, capacity, limit int64) error {
	return fmt.Errorf("%w: this write would fill more than %d%% of %s (%d MiB), and the rest is reserved for locks; "+
		"delete results with \"holdfast purge\", shorten their retention, or add capacity",
		ErrFull, limit, resource, capacity>>20)
}

// IsRun reports whether value is the record of a run, as opposed to a tombstone or anything else.
func IsRun(value string) bool { return strings.HasPrefix(value, runHeaderPrefix) }

// RetentionOf returns the retention that a write of value with the given TTL amounts to. It undoes [Record.TTL].
func RetentionOf(value string, ttl time.Duration) time.Duration {
	r, err := Parse(value[:min(len(value), MaxHeaderSize)])
	if err != nil || r.Done {
		return ttl
	}
	return ttl - runAllowance
}
