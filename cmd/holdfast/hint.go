package main

import (
	"regexp"
	"runtime"
	"sync"

	"github.com/holdfast-go/holdfast/internal/format"
)

// quotable matches the text that sh, fish and PowerShell all take literally between single quotes, and that is no flag.
var quotable = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[^-'\\\pC\p{Pi}\p{Pf}‚][^'\\\pC\p{Pi}\p{Pf}‚]*$`)
})

// shellArgument returns text as an argument of a command that the user may paste. If no spelling is safe in every
// shell, it returns the placeholder.
func shellArgument(text, placeholder string) string {
	switch {
	case format.IsShellWord(text):
		return text
	case quotable().MatchString(text) && runtime.GOOS != "windows": // cmd.exe has no single quotes
		return "'" + text + "'"
	}
	return placeholder
}

// prefixHint names the usual reason why an operator does not find a lock, key or job.
func (a *app) prefixHint() string {
	if a.prefix != "" {
		return ""
	}
	return "; if the application has a prefix, pass it as --prefix"
}
