// Package auxlock names the locks that Holdfast takes for its own purposes.
package auxlock

import (
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
)

// marker occurs in the names of reserved locks.
const marker = "#holdfast/"

// Name returns the name of an auxiliary lock for the named lock, where key distinguishes it from the lock's
// other auxiliary locks. The result begins with as much of name as fits, so that permissions for a prefix cover it.
func Name(name, key string) string {
	sum := sha256.Sum256([]byte(name + "\x00" + key))
	suffix := marker + hex.EncodeToString(sum[:16])
	head := name[:min(len(name), driver.MaxNameLen-len(suffix))]
	return strings.ToValidUTF8(head, "") + suffix
}

// Is reports whether name has the form that [Name] returns. Listings for users omit such locks.
func Is(name string) bool { return pattern.MatchString(name) }

var pattern = regexp.MustCompile(marker + `[0-9a-f]{32}$`)
