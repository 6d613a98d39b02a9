package main

import (
	"os"
	"strings"

	"github.com/holdfast-go/holdfast/cmd/internal/redact"
)

// A message is printed to standard error. Returned as an error, it also sets the exit code.
type message struct {
	Event  string         `json:"event"` // machine-readable category
	Text   string         `json:"message"`
	Exit   int            `json:"exit,omitempty"`
	Name   string         `json:"name,omitempty"`
	Holder *contenderJSON `json:"holder,omitempty"`

	printed bool // it is returned as an error only for its exit code
}

func (m *message) Error() string { return m.Text }

// inform prints m unless --quiet is set. It does not block.
func (a *app) inform(m *message) {
	if !a.quiet {
		a.stderr.writeInfo(a.formatMessage(*m))
	}
}

// report prints m even with --quiet. It does not block.
func (a *app) report(m *message) { a.stderr.writeError(a.formatMessage(*m)) }

// interactive reports whether messages are displayed as text on a terminal.
func (a *app) interactive() bool {
	_, isTerminal := terminalWidth(os.Stderr)
	return isTerminal && !a.json
}

func (a *app) formatMessage(m message) string {
	m.Text, m.Name = a.redact(m.Text), a.redact(m.Name)
	var b strings.Builder
	if a.json {
		printJSON(&b, m)
		return b.String()
	}
	for line := range strings.Lines(m.Text) {
		b.WriteString("holdfast: " + strings.TrimSuffix(line, "\n") + "\n")
	}
	return b.String()
}

// redact removes the credentials of the store, and of any URL on the command line, from text.
func (a *app) redact(text string) string {
	return redact.Args(text, append([]string{a.store}, os.Args[1:]...))
}
