package sqldialect

import (
	"fmt"
	"regexp"
	"strconv"

	"github.com/holdfast-go/holdfast/driver"
)

var versionComment = regexp.MustCompile(`holdfast schema version (\d+)`)

// CheckVersion compares a table's schema version with the current one. The version is recorded in the table's comment,
// which a user can read without any further privilege. A table without one has version 1.
//
// CheckVersion reports whether the table needs an upgrade, and returns an error matching [driver.ErrUnsupported] if it
// is newer than this program.
func CheckVersion(table, comment string, current int) (outdated bool, err error) {
	version := 1
	if match := versionComment.FindStringSubmatch(comment); match != nil {
		version, _ = strconv.Atoi(match[1]) // the largest int on overflow
	}
	if version > current {
		return false, fmt.Errorf("%w: table %s has schema version %d, but this program knows only versions up to %d; "+
			"upgrade Holdfast", driver.ErrUnsupported, table, version, current)
	}
	return version < current, nil
}
