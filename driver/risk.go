package driver

import (
	"fmt"
	"strings"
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
