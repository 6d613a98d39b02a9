package format

import (
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
)

// auxMarker occurs in the names of auxiliary locks, which Holdfast takes for its own purposes.
const auxMarker = "#holdfast/"

// AuxLockName returns the name of an auxiliary lock for the named lock, where key distinguishes it from the lock's
// other auxiliary locks. The result begins with as much of name as fits, so that permissions for a prefix cover it.
func AuxLockName(name, key string) string {
	sum := sha256.Sum256([]byte(name + "\x00" + key))
	suffix := auxMarker + hex.EncodeToString(sum[:16])
	head := name[:min(len(name), driver.MaxNameLen-len(suffix))]
	return strings.ToValidUTF8(head, "") + suffix
}

// IsAuxLock reports whether name has the form that [AuxLockName] returns. Listings for users omit such locks.
func IsAuxLock(name string) bool { return auxPattern.MatchString(name) }

var auxPattern = regexp.MustCompile(auxMarker + `[0-9a-f]{32}$`)

// AuxLockHead returns as much of the original name as the name of an auxiliary lock contains.
func AuxLockHead(name string) string { return auxPattern.ReplaceAllString(name, "") }
