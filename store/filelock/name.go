package filelock

import (
	"fmt"
	"regexp"

	"github.com/holdfast-go/holdfast/internal/format"
)

// deviceName matches the file names that Windows reserves, whatever their extension.
var deviceName = regexp.MustCompile(`^(con|prn|aux|nul|com\d|lpt\d)\.`)

// fileName returns the file name for a lock or result. It is valid on every platform, and different names remain
// distinct on file systems that ignore case or normalize Unicode.
func fileName(name, extension string) string {
	const maxLen = 255 - 2 // leaves room to escape one more byte
	escaped := format.EscapeName(name, maxLen-len(extension)) + extension
	if deviceName.MatchString(escaped) {
		return fmt.Sprintf("%%%x%s", escaped[0], escaped[1:])
	}
	return escaped
}
