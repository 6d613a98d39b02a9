package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/cmd/internal/supervise"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// message goes to stderr. As an error it ends holdfast with its status.
type message struct {
	Event  string `json:"event"` // a word for programs
	Text   string `json:"message"`
	Exit   int    `json:"exit,omitempty"`
	Name   string `json:"name,omitempty"`
	Holder *party `json:"holder,omitempty"`
}

func (m *message) Error() string { return m.Text }

// say prints a message, unless the user wants errors only.
func (a *app) say(m *message) {
	if !a.quiet {
		a.report(m)
	}
}

func (a *app) report(m *message) {
	if a.json {
		printJSON(os.Stderr, m)
		return
	}
	for line := range strings.Lines(m.Text) {
		fmt.Fprintln(os.Stderr, "holdfast: "+strings.TrimSuffix(line, "\n"))
	}
}

func printJSON(to interface{ Write([]byte) (int, error) }, v any) {
	e := json.NewEncoder(to)
	e.SetEscapeHTML(false)
	_ = e.Encode(v) // an error of stdout is found at the end
}

// explain gives the exit status and the text of an error.
func explain(err error) *message {
	if m, ok := errors.AsType[*message](err); ok {
		return m
	}
	if e, ok := errors.AsType[*supervise.Error](err); ok {
		return &message{Exit: e.Status, Event: "command", Text: e.Text}
	}
	text := strings.TrimPrefix(err.Error(), "holdfast: ")
	switch {
	case errors.Is(err, holdfast.ErrInvalid), errors.Is(err, holdfast.ErrUnsupported):
		return &message{Exit: 64, Event: "usage", Text: text}
	case errors.Is(err, holdfast.ErrLost):
		return &message{Exit: 77, Event: "lost", Text: text}
	}
	return &message{Exit: 69, Event: "store", Text: text}
}

// party is a holder or waiter in JSON output. It extends the HTTP API's form with fields derived from it.
type party struct {
	wire.Contender
	Mode string `json:"mode"`
	Host string `json:"host,omitempty"`
	PID  int    `json:"pid,omitempty"`
}

var defaultLabel = regexp.MustCompile(`^([^/]+)/.+\[(\d+)\]$`)

func newParty(p *holdfast.Contender) *party {
	out := &party{Contender: wire.NewContender(p), Mode: mode(p.Limit)}
	if m := defaultLabel.FindStringSubmatch(p.Label); m != nil {
		out.Host = m[1]
		out.PID, _ = strconv.Atoi(m[2])
	}
	return out
}

func mode(limit int) string {
	switch {
	case limit < 0:
		return "shared"
	case limit > 1:
		return "semaphore"
	}
	return "exclusive"
}

// describe tells of a holder in one line.
func describe(p *holdfast.Contender) string {
	text := printable(p.Label)
	if p.Age > 0 {
		text += " for " + short(p.Age)
	}
	if p.Token != 0 {
		text += ", token " + strconv.FormatUint(p.Token, 10)
	}
	if p.ExpiresIn > 0 {
		text += ", free in " + short(p.ExpiresIn) + " unless renewed"
	}
	return text
}

// state tells in one sentence who holds a name.
func state(r *holdfast.LockInfo) string {
	name := printable(r.Name)
	if len(r.Holders) == 0 {
		return name + " is free"
	}
	who := describe(&r.Holders[0])
	if more := len(r.Holders) - 1; more > 0 {
		who += fmt.Sprintf("; and %d more", more)
	}
	if limit := r.Holders[0].Limit; limit > 1 {
		return fmt.Sprintf("%s has %d/%d permits held, by %s", name, len(r.Holders), limit, who)
	}
	return name + " is held by " + who
}

// printable escapes what could steer a terminal in a text that somebody else chose.
func printable(s string) string {
	quoted := strconv.Quote(s)
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}

// short rounds a time for people: 2h14m, 12s, 1.5s, 80ms.
func short(d time.Duration) string {
	unit := time.Millisecond
	switch {
	case d >= time.Hour:
		unit = time.Minute
	case d >= 10*time.Second:
		unit = time.Second
	case d >= time.Second:
		unit = 100 * time.Millisecond
	}
	s := d.Round(unit).String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}
