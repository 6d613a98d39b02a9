package helper

import (
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/label"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/once"
)

// A failure is an error as the application gets it.
type failure struct {
	Kind    string     `json:"kind"`
	Code    string     `json:"code,omitempty"`
	Message string     `json:"message"`
	Lost    bool       `json:"lost,omitempty"`
	Status  int        `json:"status,omitempty"`
	Holder  string     `json:"holder,omitempty"`
	Cycle   []heldLock `json:"cycle,omitempty"`
}

type heldLock struct {
	Name   string `json:"name"`
	Holder string `json:"holder"`
}

// kinds classifies errors. An error can match several rows, and the first one applies.
var kinds = []struct {
	err        error
	kind, code string
}{
	{holdfast.ErrHeldTooLong, "held_too_long", ""},
	{holdfast.ErrLost, "lost", ""},
	{holdfast.ErrReleased, "lost", ""},
	{once.ErrNotRecorded, "not_recorded", ""},
	{holdfast.ErrHeld, "held", ""},
	{holdfast.ErrSelfDeadlock, "self_deadlock", ""},
	{holdfast.ErrDeadlock, "deadlock", ""},
	{once.ErrInterrupted, "conflict", "interrupted"},
	{once.ErrMismatch, "conflict", "mismatch"},
	{once.ErrTooLarge, "conflict", "too_large"},
	{once.ErrUnencodable, "conflict", "unencodable"},
	{errBadResult, "conflict", "unencodable"},
	{once.ErrFull, "unavailable", wire.CodeFull},
	{holdfast.ErrPaused, "unavailable", wire.CodePaused},
	{holdfast.ErrRefused, "unavailable", wire.CodeRefused},
	{holdfast.ErrUnavailable, "unavailable", ""},
	{holdfast.ErrInvalid, "invalid", ""},
	{holdfast.ErrUnsupported, "unsupported", ""},
}

// describe converts an error from a client with the given prefix. It returns nil for nil.
func describe(err error, prefix string) *failure {
	if err == nil {
		return nil
	}
	f := &failure{Kind: "other", Lost: errors.Is(err, holdfast.ErrLost)}
	for _, k := range kinds {
		if errors.Is(err, k.err) {
			f.Kind, f.Code = k.kind, k.code
			break
		}
	}
	// ErrDenied has no row, because it is permanent when it comes from opening the store.
	if f.Code == wire.CodeRefused && errors.Is(err, holdfast.ErrDenied) {
		f.Code = wire.CodeDenied
	}

	f.Message = err.Error()
	if lockErr, ok := errors.AsType[*holdfast.Error](err); ok {
		f.Holder = label.Text(lockErr.Holder)
		f.Message = lockMessage(lockErr)
	}
	f.Message = strings.ReplaceAll(f.Message, "\n", "; ") // errors.Join puts each error on its own line
	f.Message = strings.Replace(f.Message, once.ErrNotRecorded.Error(), "the work ran, but that could not be recorded", 1)
	if problem, ok := errors.AsType[*wire.Problem](err); ok {
		f.Status = problem.Status
	}
	if deadlock, ok := errors.AsType[*holdfast.DeadlockError](err); ok {
		f.Message = strings.ReplaceAll(f.Message, `"`+prefix, `"`)
		for _, lock := range deadlock.Cycle {
			f.Cycle = append(f.Cycle, heldLock{Name: strings.TrimPrefix(lock.Name, prefix), Holder: lock.Holder})
		}
	}
	return f
}

// lockMessage words an error as a sentence. Go's own text is a chain of prefixes, which is unusual in other languages.
func lockMessage(e *holdfast.Error) string {
	_, justHeld := e.Err.(driver.HeldError) //nolint:errorlint // a wrapper has more to say
	switch {
	case justHeld:
		return fmt.Sprintf("lock %q is %s", e.Name, e.Err)
	case e.Err == holdfast.ErrHeld: //nolint:errorlint // likewise
		return fmt.Sprintf("lock %q is held", e.Name)
	case errors.Is(e.Err, holdfast.ErrHeldTooLong):
		return fmt.Sprintf("lock %q was held for longer than its maximum hold time", e.Name)
	case errors.Is(e.Err, holdfast.ErrLost):
		return fmt.Sprintf("lock %q was lost: %s", e.Name, lossReason(e.Err))
	case e.Name == "":
		return e.Err.Error()
	}
	return fmt.Sprintf("cannot %s lock %.*q: %s", e.Op, driver.MaxNameLen, e.Name, e.Err) // it may be too long
}

// lossReason returns the text of a [holdfast.ErrLost] without the statement that the lock was lost.
func lossReason(err error) string {
	reason, _ := strings.CutPrefix(err.Error(), holdfast.ErrLost.Error()+": ")
	if rest, unexplained := strings.CutPrefix(reason, holdfast.ErrLost.Error()); unexplained {
		return "it expired or was forcibly released" + rest
	}
	return reason
}
