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
