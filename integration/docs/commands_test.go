package docs_test

import (
	"regexp"
	"testing"
)

// passwordFlagPattern matches a flag whose URL has a password, or comes from a variable that may have one.
var passwordFlagPattern = regexp.MustCompile(`--(?:store|from|fallback)[ =]['"]?(?:\$|[\w+]+://[^\s/]*:[^\s/]*@)\S*`)

// Other users of a host can read a command line.
func TestNoCommandLineHasAPassword(t *testing.T) {
	for name, page := range readFiles(t, ".md") {
		for _, flag := range passwordFlagPattern.FindAllString(page, -1) {
			t.Errorf("%s: %s can reveal a password; use an environment variable", name, flag)
		}
	}
}
