package holdfast

import (
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
)

// The errors to decide by; test with errors.Is.
var (
	ErrHeld         = driver.ErrHeld                          // somebody else holds the name
	ErrLost         = driver.ErrLost                          // the lock is not held any more, and another may hold it
	ErrReleased     = errors.New("lock released")             // the lease was released before
	ErrSelfDeadlock = errors.New("held by the caller itself") // an acquire would wait for the lease of its own context
	ErrUnavailable  = driver.ErrUnavailable                   // the store does not answer
	ErrUnsupported  = driver.ErrUnsupported                   // the store cannot do this
	ErrInvalid      = driver.ErrInvalid                       // an argument or option can never work
	ErrClosed       = errors.New("client closed")
)

// Error is the error of a call. An Acquire that ended while it waited matches what it waited for, ErrHeld or
// ErrUnavailable, and the error of its context, if that ended the wait.
type Error struct {
	Op     string // "acquire", "renew", …
	Name   string // of the lock
	Store  string // such as "redis"
	Holder string // the label of who holds the name, with ErrHeld, if the store tells
	Err    error
}

func (e *Error) Error() string {
	text := "holdfast: " + e.Op
	if e.Name != "" {
		text += fmt.Sprintf(" %q", e.Name)
	}
	return text + " on " + e.Store + ": " + strings.ReplaceAll(e.Err.Error(), "\n", ": ")
}

// Unwrap gives the cause.
func (e *Error) Unwrap() error { return e.Err }
