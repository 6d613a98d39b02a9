package format

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// EscapeName encodes a lock name for stores that restrict the characters or length of keys. It keeps a-z, 0-9, "_", "-"
// and any "." but a leading one, and writes every other byte as %xx, which url.PathUnescape reverses. If the result is
// longer than limit, which must be at least 64, it returns "~" followed by the hexadecimal SHA-256 of the name,
// truncated to fit. A store that rejects "_", "%" or "~" needs its own encoding.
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
