package sqldialect

import (
	"fmt"
	"regexp"
	"strconv"

	"github.com/holdfast-go/holdfast/driver"
)

// schemaVersion is the version that the scripts of pglock, mysqllock and once record in their tables' comments. It
// stays at 1 until the first release, whatever changes in them. Stored routines have a revision of their own.
const schemaVersion = 1

var versionComment = regexp.MustCompile(`holdfast schema version (\d+)`)

// ErrNewerSchema is the kind of [driver.ErrUnsupported] that an upgrade of this program would cure.
var ErrNewerSchema = fmt.Errorf("%w", driver.ErrUnsupported)

// CheckVersion returns an error matching [ErrNewerSchema] if a table's schema is newer than this program. The
// version is recorded in the table's comment, which a user can read without any further privilege. A table without one
// has version 1.
func CheckVersion(table, comment string) error {
	match := versionComment.FindStringSubmatch(comment)
	if match == nil {
		return nil
	}
	version, _ := strconv.Atoi(match[1]) // the largest int on overflow
	if version > schemaVersion {
		return fmt.Errorf("%w: table %s has schema version %d, but this program knows only versions up to %d; "+
			"upgrade Holdfast", ErrNewerSchema, table, version, schemaVersion)
	}
	return nil
}
