// Package redact keeps passwords out of the programs' error messages.
package redact

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/holdfast-go/holdfast/internal/format"
	"github.com/holdfast-go/holdfast/store/anystore"
)

var credentialsPattern = regexp.MustCompile(`(?is):.*@|(password|pwd)\s*=`)

// Args removes the credentials from any connection string that text quotes from the given command-line arguments. Usage
// errors quote arguments, and a misplaced argument may be a store URL.
func Args(text string, args []string) string {
	for _, arg := range args {
		if strings.HasPrefix(arg, "-") {
			_, arg, _ = strings.Cut(arg, "=")
		}
		if format.StoreScheme(arg) == "" || !credentialsPattern.MatchString(arg) {
			continue
		}
		// The message may have escaped the argument as %q does, with or without escaping its quotation marks.
		quoted := strconv.Quote(arg)
		quoted = quoted[1 : len(quoted)-1]
		escaped := strings.ReplaceAll(quoted, `\"`, `"`)
		safe := anystore.Redact(arg)
		text = strings.NewReplacer(arg, safe, escaped, safe, quoted, safe).Replace(text)
	}
	return text
}
