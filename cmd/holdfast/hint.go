package main

import (
	"runtime"

	"github.com/holdfast-go/holdfast/internal/format"
)

// shellArgument returns text as an argument of a command that the user may paste. If no spelling is safe in every
// shell, it returns the placeholder.
func shellArgument(text, placeholder string) string {
	if runtime.GOOS == "windows" && !format.IsShellWord(text) { // cmd.exe has no single quotes
		return placeholder
	}
	return format.ShellArgument(text, placeholder)
}

// prefixHint names the usual reason why an operator does not find a lock, key or job.
func (a *app) prefixHint() string {
	if a.prefix != "" {
		return ""
	}
	return "; if the application has a prefix, pass it as --prefix"
}
