package format

import (
	"regexp"
	"sync"
)

var shellWord = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[\pL\pN_./][\pL\pM\pN_./:@+,=-]*$`)
})

// IsShellWord reports whether text can stand unquoted in a command: every shell takes it literally, and no program
// takes it for a flag.
func IsShellWord(text string) bool { return shellWord().MatchString(text) }

// quotable matches the text that sh, fish and PowerShell all take literally between single quotes, and that is no flag.
var quotable = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[^-'\\\pC\p{Pi}\p{Pf}‚][^'\\\pC\p{Pi}\p{Pf}‚]*$`)
})

// ShellArgument returns text as an argument of a command that the user may paste into sh, fish or PowerShell. If no
// spelling is safe in all of them, it returns the placeholder.
func ShellArgument(text, placeholder string) string {
	switch {
	case IsShellWord(text):
		return text
	case quotable().MatchString(text):
		return "'" + text + "'"
	}
	return placeholder
}
