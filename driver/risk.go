package driver

import (
	"fmt"
	"strings"
	"time"
)

// A Risk is a loss that a server's settings allow. It is a value of the URL parameter accept.
type Risk string

// The risks. The zero value is none.
const (
	// LostResults means that a crash can erase idempotency results, so that completed work runs again.
	LostResults Risk = "lost-results"

	// LostLocks means that a routine fault can give a lock two holders. It includes LostResults.
	LostLocks Risk = "lost-locks"
)

// Includes reports whether a user who accepts r has thereby accepted other.
func (r Risk) Includes(other Risk) bool { return r == other || r == LostLocks }

// Refusal returns the [ErrUnsafe] for a server that has the risk r. The reason consists of complete sentences, and
// names the remedy. The error adds how to accept the risk instead.
func (r Risk) Refusal(reason string) error {
	return fmt.Errorf("%w: %s To accept the risk instead, add accept=%s to the store's URL", ErrUnsafe, reason, r)
}

// Refusal returns an [ErrUnsafe] if the class is lowered and the user has not accepted that, and otherwise nil.
func (i *Info) Refusal() error {
	if len(i.Lowered) == 0 || i.Accepted.Includes(LostLocks) {
		return nil
	}
	return LostLocks.Refusal(strings.Join(i.Lowered, " "))
}

// CheckUnrenewed returns an [ErrUnsafe] if a crash of the server would give two holders to a lock that has the given
// TTL and that nobody renews, unless the user has accepted that. Such a lock outlasts the pause, and its holder does
// not find out that it was lost.
func (i *Info) CheckUnrenewed(ttl time.Duration) error {
	if i.Volatile == "" || i.Grace == 0 || ttl <= i.Grace || i.Accepted.Includes(LostLocks) {
		return nil
	}
	return LostLocks.Refusal(fmt.Sprintf("Nothing renews this lock, and its TTL of %v exceeds the grace period of %v, "+
		"so a crash of the server would give it two holders. Use a lock that is renewed, or a TTL of up to %[2]v. "+
		"To keep this TTL, %[3]s; or put grace=%[1]v in the store URL of every client and daemon, which stops all "+
		"locks for that long after each restart.",
		ttl, i.Grace, i.Volatile))
}
