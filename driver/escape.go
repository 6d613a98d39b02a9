package driver

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// EscapeName turns a name into one that any store takes, the same from every client: a-z, 0-9, "_", "-" and "."
// stay, but for a "." at the beginning, and every other byte becomes %xx, so that url.PathUnescape gives the
// name back. If that is longer than limit, which must be at least 64, it is "~" and a SHA-256 instead.
func EscapeName(name string, limit int) string {
	var b strings.Builder
	for i := range len(name) {
		c := name[i]
		switch {
		case c >= 'a' && c <= 'z', c >= '0' && c <= '9', c == '_', c == '-', c == '.' && i > 0:
			b.WriteByte(c)
		default:
			b.WriteByte('%')
			b.WriteString(hex.EncodeToString([]byte{c}))
		}
	}
	if b.Len() <= limit {
		return b.String()
	}
	sum := sha256.Sum256([]byte(name))
	return "~" + hex.EncodeToString(sum[:])[:min(limit-1, 64)]
}
