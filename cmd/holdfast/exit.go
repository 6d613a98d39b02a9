package main

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"syscall"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/cmd/internal/accesstoken"
	"github.com/holdfast-go/holdfast/cmd/internal/supervise"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// Exit codes, in the range used by sysexits.h. Package supervise adds 70, 126 and 127.
const (
	exitFailure     = 1
	exitUsage       = 64
	exitUnavailable = 69
	exitOutput      = 74
	exitHeld        = 75
	exitTimeout     = 76
	exitLost        = 77
	exitInterrupted = 78
	exitHeldTooLong = 79
	exitDeadlock    = 80
	exitNotRecorded = 81
)

// A signalError reports that a signal interrupted holdfast itself.
type signalError syscall.Signal

func (s signalError) Error() string { return "interrupted by " + signalName(syscall.Signal(s)) }

// reportFailure prints err and returns the corresponding exit status.
func (a *app) reportFailure(err error) supervise.Result {
	if errors.Is(err, context.Canceled) && a.ctx.Err() != nil {
		err = context.Cause(a.ctx)
	}
	if s, ok := errors.AsType[signalError](err); ok {
		if syscall.Signal(s) != syscall.SIGPIPE {
			a.inform(&message{Exit: 128 + int(s), Event: "signal", Text: s.Error()})
		}
		return supervise.Result{Signal: syscall.Signal(s)}
	}
	m := classify(err)
	if !m.printed {
		a.report(m)
	}
	return supervise.Result{Err: &supervise.Error{Status: m.Exit, Text: m.Text}}
}

// classify converts err to a message with an exit code.
func classify(err error) *message {
	if m, ok := errors.AsType[*message](err); ok {
		return m
	}
	if e, ok := errors.AsType[*supervise.Error](err); ok {
		return &message{Exit: e.Status, Event: "command", Text: e.Text}
	}
	text := errorText(err)
	if problem, ok := errors.AsType[*wire.Problem](err); ok && problem.Status == http.StatusUnauthorized {
		text += "; set " + accesstoken.Variable + " to a valid token, unless the store's URL has one"
	}
	switch {
	case errors.Is(err, holdfast.ErrInvalid), errors.Is(err, holdfast.ErrUnsupported):
		return &message{Exit: exitUsage, Event: "usage", Text: text}
	case errors.Is(err, holdfast.ErrDeadlock):
		return &message{Exit: exitDeadlock, Event: "deadlock", Text: text}
	case errors.Is(err, holdfast.ErrPaused):
		return &message{Exit: exitUnavailable, Event: "paused", Text: text}
	case errors.Is(err, holdfast.ErrLost):
		return &message{Exit: exitLost, Event: "lost", Text: text}
	}
	return &message{Exit: exitUnavailable, Event: "store", Text: text}
}

// errorText returns err's message on one line, without the library's prefix.
func errorText(err error) string {
	lines := strings.Split(strings.TrimPrefix(err.Error(), "holdfast: "), "\n")
	for i, line := range lines {
		lines[i] = strings.Trim(line, "\t :")
	}
	return strings.Join(slices.Compact(lines), ": ")
}
