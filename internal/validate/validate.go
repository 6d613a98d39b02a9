// Package validate checks the names, labels and other values of a request against the limits of every store, and the
// settings that decide which lock a name refers to.
package validate

import (
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/holdfast-go/holdfast/driver"
)

// Request checks the name, owner, label and limit, and returns an error matching [driver.ErrInvalid] that lists every
// problem. The valid modes and TTLs depend on the store; see [driver.Info.Check].
func Request(r *driver.Request) error {
	return errors.Join(
		Name(r.Name), checkOwner(r.Owner), checkLimit(r.Limit), Text("label", r.Label, driver.MaxLabelLen),
	)
}

// Name returns an error matching [driver.ErrInvalid] unless name is a valid [driver.Request.Name].
func Name(name string) error {
	if name == "" {
		return fmt.Errorf("%w name: must not be empty", driver.ErrInvalid)
	}
	return Text("name", name, driver.MaxNameLen)
}

// TTL returns an error matching [driver.ErrInvalid] if no store accepts ttl. See also [driver.Info.CheckTTL].
func TTL(ttl time.Duration) error { return new(driver.Info).CheckTTL(ttl) }

// checkLimit returns an error if no store accepts limit.
func checkLimit(limit int) error {
	allModes := driver.Info{Shared: true, Semaphores: true}
	return allModes.Check(&driver.Request{Limit: limit, TTL: driver.DefaultTTL})
}

func checkOwner(owner string) error {
	if len(owner) != driver.OwnerLen || strings.ContainsFunc(owner, invalidInOwner) {
		return fmt.Errorf("%w owner: must be %d letters, digits, hyphens or underscores", driver.ErrInvalid, driver.OwnerLen)
	}
	return nil
}

func invalidInOwner(r rune) bool {
	valid := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || r == '-' || r == '_'
	return !valid
}

// Text returns an error matching [driver.ErrInvalid] unless value is valid UTF-8 of at most maxLen bytes without
// control characters. The error message refers to the value as field.
func Text(field, value string, maxLen int) error {
	if len(value) > maxLen || !utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl) {
		return fmt.Errorf("%w %s %.64q: must be at most %d bytes of UTF-8 without control characters",
			driver.ErrInvalid, field, value, maxLen)
	}
	return nil
}

// Grace returns an error matching [driver.ErrInvalid] unless period is a valid grace period, or 0 to turn pauses off.
func Grace(period time.Duration) error {
	if period != 0 && (period < time.Second || period > driver.MaxTTL) {
		return fmt.Errorf("%w grace period %v: must be 0, or between 1s and %v", driver.ErrInvalid, period, driver.MaxTTL)
	}
	return nil
}

// MaxExpect is the longest time that a job may expect between two of its runs.
const MaxExpect = 10 * 365 * 24 * time.Hour

// Expect returns an error matching [driver.ErrInvalid] unless expect is between 0 and [MaxExpect]. Unless it
// is 0, it must also exceed atLeast, the minimum hold time of the job's lock. Otherwise the lock would still be taken
// when the next run is expected, and the job would become overdue.
func Expect(expect, atLeast time.Duration) error {
	if expect < 0 || expect > MaxExpect {
		return fmt.Errorf("%w expectation %v: must be between 0 and %v", driver.ErrInvalid, expect, MaxExpect)
	}
	if expect > 0 && expect <= atLeast {
		return fmt.Errorf("%w expectation %v: must exceed the minimum hold time, %v, during which no run can start",
			driver.ErrInvalid, expect, atLeast)
	}
	return nil
}
