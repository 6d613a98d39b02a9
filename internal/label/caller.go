package label

import (
	"strings"

	"github.com/holdfast-go/holdfast/driver"
)

// MaxCallerLen is the length limit of an access token's name, in bytes.
const MaxCallerLen = 64

const callerMarker = " (access token "

// Join returns "TEXT (access token CALLER)", which is how a daemon records who requested a lock. Any caller that text
// already names is replaced, and text is truncated if the result would exceed [driver.MaxLabelLen]. An empty caller
// leaves text unchanged. The caller must not contain spaces or exceed [MaxCallerLen].
func Join(text, caller string) string {
	if caller == "" {
		return text
	}
	for {
		rest, claimed := Split(text)
		if claimed == "" {
			break
		}
		text = rest
	}
	suffix := callerMarker + caller + ")"
	if room := driver.MaxLabelLen - len(suffix); len(text) > room {
		text = strings.ToValidUTF8(text[:room], "")
	}
	return text + suffix
}

// Split is the inverse of [Join]. The caller is empty if the label names none.
func Split(label string) (text, caller string) {
	text, rest, _ := strings.CutLast(label, callerMarker)
	caller, closed := strings.CutSuffix(rest, ")")
	if !closed || caller == "" || strings.Contains(caller, " ") {
		return label, ""
	}
	return text, caller
}

// Caller returns the name of the daemon's access token in a label, or "" if there is none.
func Caller(label string) string {
	_, caller := Split(label)
	return caller
}

// Text returns the part of a label that its holder chose.
func Text(label string) string {
	text, _ := Split(label)
	return text
}
