package console

import (
	"regexp"
	"slices"
	"strings"
)

// The parts of a run's detail that Holdfast itself writes. The record has only their English text.
var (
	ownReasons = []string{
		"maximum hold time exceeded", "lock lost", "not renewed before its deadline", "the job panicked", "rejected",
		"unsafe store",
	}
	reasonWithValue = regexp.MustCompile(`^(exit status|terminated by) (\w+)$`)
)

// describeFailure translates Holdfast's own reasons at the start of a run's detail, and leaves the rest as it is.
func (l *locale) describeFailure(detail string) string {
	parts := strings.Split(escapeInvisible(detail), ": ")
	for i, part := range parts {
		if parts[i] = l.translateReason(part); parts[i] == part {
			break
		}
	}
	return strings.Join(parts, ": ")
}

func (l *locale) translateReason(part string) string {
	if slices.Contains(ownReasons, part) {
		return l.translate(part)
	}
	if match := reasonWithValue.FindStringSubmatch(part); match != nil {
		return l.translate(match[1]) + " " + match[2]
	}
	return part
}
