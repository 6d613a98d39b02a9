package driver

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Limits that apply to every store.
const (
	MaxNameLen  = 1024      // bytes in a lock name
	MaxLabelLen = 256       // bytes in a label
	OwnerLen    = 32        // characters in an owner
	MaxLimit    = 1_000_000 // concurrent holders of a semaphore

	MinTTL     = 200 * time.Millisecond
	DefaultTTL = 30 * time.Second
	MaxTTL     = 24 * time.Hour

	// MaxToken is the largest fencing token a store may return. The client uses the remaining 8 bits to number
	// hand-offs between its goroutines.
	MaxToken uint64 = 1<<56 - 1
)

// Request describes one acquisition of a lock.
type Request struct {
	Name  string // UTF-8 without control characters, 1 to MaxNameLen bytes
	Owner string // identifies the acquisition across retries: OwnerLen ASCII letters, digits, '-' or '_'
	Label string // human-readable holder name: UTF-8 without control characters, at most MaxLabelLen bytes

	// Limit is the number of concurrent holders allowed: 0 or 1 for an exclusive lock, n for a semaphore, and -1 for
	// a shared lock. [CountHolders] defines how different limits on one lock interact.
	Limit int

	// TTL is how long the store keeps the hold or queue entry without a renewal. It may differ between requests. A
	// store may round it up to its granularity, but must not otherwise adjust it.
	TTL time.Duration

	// Wait makes Acquire block until the lock is granted instead of returning ErrHeld.
	Wait bool

	// Detached requests a hold that is tied to no session or connection: any client can renew or release it, and it
	// expires after its TTL even if this client stays open. A store whose holds all work that way ignores the field.
	// A store without Info.Detach returns ErrUnsupported.
	Detached bool
}

// NewOwner returns a random, unguessable value for [Request.Owner].
func NewOwner() string {
	var id [OwnerLen / 2]byte
	rand.Read(id[:])
	return hex.EncodeToString(id[:])
}

// ID returns a key that is the same for retries of r and distinct for every other request.
func (r *Request) ID() string { return r.Owner + r.Name }

// Exclusive reports whether r asks for an exclusive lock.
func (r *Request) Exclusive() bool { return r.Limit == 0 || r.Limit == 1 }

// Validate checks the name, owner, label and limit, and returns an error matching [ErrInvalid] that lists every
// problem. The valid TTLs depend on the store; see [Info.CheckTTL].
func (r *Request) Validate() error {
	var errs []error
	if r.Name == "" {
		errs = append(errs, fmt.Errorf("%w name: must not be empty", ErrInvalid))
	}
	if len(r.Owner) != OwnerLen || strings.ContainsFunc(r.Owner, invalidInOwner) {
		errs = append(errs, fmt.Errorf("%w owner: must be %d letters, digits, hyphens or underscores", ErrInvalid, OwnerLen))
	}
	if r.Limit < -1 || r.Limit > MaxLimit {
		errs = append(errs, fmt.Errorf("%w limit %d: must be between 1 and %d", ErrInvalid, r.Limit, MaxLimit))
	}
	errs = append(errs, CheckText("name", r.Name, MaxNameLen), CheckText("label", r.Label, MaxLabelLen))
	return errors.Join(errs...)
}

func invalidInOwner(r rune) bool {
	valid := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || r == '-' || r == '_'
	return !valid
}

// CheckText returns an error matching [ErrInvalid] unless value is valid UTF-8 of at most maxLen bytes without
// control characters. The error message refers to the value as field.
func CheckText(field, value string, maxLen int) error {
	if len(value) > maxLen || !utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl) {
		return fmt.Errorf("%w %s %.64q: must be at most %d bytes of UTF-8 without control characters",
			ErrInvalid, field, value, maxLen)
	}
	return nil
}

// Hold is a granted request. Callers may copy it, so a driver keeps any mutable data behind State.
type Hold struct {
	Request

	// Token is the fencing token. It increases with every grant of the lock and is at most [MaxToken]; a store
	// without fencing returns 0. If it is nonzero, Renew and Release act only on the grant with this token, even if
	// the same owner has since acquired the lock again.
	Token uint64

	// ValidFrom is the instant from which the store keeps the hold for at least its TTL. The driver reads the clock
	// before sending the request that created or last extended the hold.
	ValidFrom Instant

	// NoExpiry reports that the hold lasts until it is released or the process exits. Renew is still called
	// periodically, to detect a loss.
	NoExpiry bool

	State any   // private to the driver, such as a connection
	Class Class // set if this hold is weaker than Info.Class
}

// Never is the deadline of a hold that does not expire.
const Never Instant = math.MaxInt64

// A holder stops trusting its lock shortly before the TTL elapses.
const (
	clockDriftDivisor = 50                    // allows the store's clock to run 2% faster than the holder's
	reactionTime      = 50 * time.Millisecond // allows for timer granularity and scheduling delay
)

// Deadline returns the instant until which the holder may trust h: sent plus 98% of the TTL, minus 50 ms. The
// argument is the send time of the request that confirmed the hold. If h.NoExpiry is set, Deadline returns [Never].
func (h *Hold) Deadline(sent Instant) Instant {
	if h.NoExpiry {
		return Never
	}
	return sent.Add(h.TTL - h.TTL/clockDriftDivisor - reactionTime)
}
