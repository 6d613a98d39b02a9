package handle

import (
	"crypto/sha256"
	"encoding/hex"

	"github.com/holdfast-go/holdfast/driver"
)

// RetiredPrefix is what [driver.IsRetired] looks for at the start of an owner.
const RetiredPrefix = "released-"

// Fingerprint returns the hash that takes the place of owner in logs, and in the listings of a daemon with access
// tokens. The owner itself would be enough to forge a handle, and so to release the lock without an audit record.
//
// The fingerprint of a retired owner keeps [RetiredPrefix].
func Fingerprint(owner string) string {
	sum := sha256.Sum256([]byte(owner))
	if driver.IsRetired(owner) {
		return (RetiredPrefix + hex.EncodeToString(sum[:]))[:driver.OwnerLen]
	}
	return hex.EncodeToString(sum[:driver.OwnerLen/2])
}

// RetiredOwner returns the owner that replaces h's in a delayed release. It is usually random, because a caller of the
// daemon may use one owner twice. A MinimumEnd comes only from a client, which never reuses an owner. All members of
// a quorum must then choose the same one, or the quorum could not list or break the lock.
func RetiredOwner(h *driver.Hold) string {
	if h.MinimumEnd == 0 {
		return driver.NewRetiredOwner()
	}
	return Fingerprint(RetiredPrefix + h.Owner)
}
